//! A thread for the long reads of a hub.
//!
//! Watchers need these reads at the rate of the writes, so they don't queue in the read pool. The hub
//! owns the thread, so no read keeps the store open after the hub has ended.

use std::{
    io,
    sync::mpsc,
    thread::{self, JoinHandle},
};
use sternpost_process::batching;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Starts with the first read.
#[derive(Default)]
pub struct ReadThread {
    running: Option<(mpsc::Sender<Job>, JoinHandle<()>)>,
}

impl ReadThread {
    /// Runs `read` on the thread, or directly if no thread can be started.
    pub async fn run<T: Send + 'static>(&mut self, read: impl FnOnce() -> T + Send + 'static) -> T {
        if self.running.is_none() {
            self.running = start().ok();
        }
        let Some((jobs, _)) = &self.running else {
            return read();
        };
        let (sender, result) = oneshot::channel();
        // If the thread has ended, the job is dropped, which the receiver notices.
        let _ = jobs.send(Box::new(move || drop(sender.send(read()))));
        result.await.expect("a read of history does not panic")
    }
}

impl Drop for ReadThread {
    /// Waits for a read that has begun, because it keeps the store open.
    fn drop(&mut self) {
        if let Some((jobs, thread)) = self.running.take() {
            drop(jobs);
            // `run` has reported a panic already.
            let _ = thread.join();
        }
    }
}

fn start() -> io::Result<(mpsc::Sender<Job>, JoinHandle<()>)> {
    let (jobs, queue) = mpsc::channel::<Job>();
    let builder = thread::Builder::new().name("watch-read".to_owned());
    let thread = builder.spawn(move || {
        batching::reset_this_thread();
        queue.into_iter().for_each(|job| job());
    })?;
    Ok((jobs, thread))
}
