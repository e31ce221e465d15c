//! Hashes and verifies passwords with bcrypt.
//!
//! By design, computing a hash takes as long as serving thousands of requests, so it runs on
//! dedicated threads.

use crate::error::AuthError;
use aws_lc_rs::rand;
use base64::{Engine as _, alphabet, engine};
use bcrypt::{HashParts, Version};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc, OnceLock,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
};
use sternpost_config::Config;
use sternpost_process::batching;
use tokio::sync::oneshot;

/// bcrypt ignores the bytes of a password after this length.
const PASSWORD_BYTES_MAX: usize = 72;
/// Maximum number of queued jobs, including cancelled ones. Logins wait in fair queues before this one.
const QUEUE_MAX: usize = 4096;

type Job = Box<dyn FnOnce() + Send>;

/// Hashes and verifies passwords on a small thread pool.
pub struct Passwords {
    cost: u32,
    /// The job queue. The threads start with the first job and end when this sender is dropped.
    queue: OnceLock<SyncSender<Job>>,
}

impl Passwords {
    /// Creates the pool without starting threads.
    pub fn new(config: &Config) -> Self {
        Self {
            cost: config.bcrypt_cost(),
            queue: OnceLock::new(),
        }
    }

    /// One thread for every two cores, so that many simultaneous logins leave CPU time for requests.
    pub fn threads() -> usize {
        thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))
    }

    /// Rejects a password that bcrypt would truncate.
    pub fn check(password: &str) -> Result<(), AuthError> {
        if password.len() > PASSWORD_BYTES_MAX {
            Err(AuthError::PasswordTooLong)
        } else {
            Ok(())
        }
    }

    /// Hashes a new password, to be stored in the raft log.
    pub async fn hash(&self, password: String) -> Result<Bytes, AuthError> {
        Self::check(&password)?;
        let cost = self.cost;
        self.run(move || hash(&password, cost)).await
    }

    /// Whether a password matches a hash. `None` stands for an unknown user: the check fails, but
    /// takes the usual time, so that its duration doesn't reveal whether the user exists.
    pub async fn verify(&self, password: String, hash: Option<Bytes>) -> Result<bool, AuthError> {
        let hash = hash.unwrap_or_else(|| dummy_hash(self.cost));
        self.run(move || {
            let hash = std::str::from_utf8(&hash).unwrap_or_default();
            bcrypt::verify(password, hash).unwrap_or(false)
        })
        .await
    }

    /// Runs a job on the thread pool. The job is skipped if the caller has stopped waiting before
    /// the job starts.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AuthError> {
        let (sender, done) = oneshot::channel();
        let job = Box::new(move || {
            if !sender.is_closed() {
                // The caller may have stopped waiting while the job was running.
                let _ = sender.send(work());
            }
        });
        let queued = self.queue.get_or_init(start).try_send(job);
        queued.map_err(|_| AuthError::TooManyRequests)?;
        done.await.map_err(|_| AuthError::Stopped)
    }
}

fn hash(password: &str, cost: u32) -> Bytes {
    let mut salt = [0; 16];
    rand::fill(&mut salt).expect("the system's random generator works");
    salted(password, cost, salt)
}

fn salted(password: &str, cost: u32, salt: [u8; 16]) -> Bytes {
    let hash = bcrypt::hash_with_salt(password, cost, salt).expect("the bcrypt cost is valid");
    // Use the `$2a$` prefix, as etcd does, so that etcd's own tools can read the hash.
    hash.format_for_version(Version::TwoA).into()
}

/// The public part of a hash: its cost and salt, with a blank checksum. If there is no valid hash,
/// any salt will do.
pub fn salt_of(hash: &[u8]) -> String {
    let valid = str::from_utf8(hash)
        .ok()
        .and_then(|it| it.parse::<HashParts>().ok());
    let (cost, salt) = valid.map_or((10, ".".repeat(22)), |it| (it.get_cost(), it.get_salt()));
    format!("$2a${cost:02}${salt}{}", ".".repeat(31))
}

/// The hash of a password with the cost and salt of another hash. Takes as long as a login.
pub fn with_salt(password: &str, other: &str) -> Option<Bytes> {
    let parts: HashParts = other.parse().ok()?;
    let base64 = engine::GeneralPurpose::new(&alphabet::BCRYPT, engine::general_purpose::NO_PAD);
    let salt = base64.decode(parts.get_salt()).ok()?.try_into().ok()?;
    let hash = bcrypt::hash_with_salt(password, parts.get_cost(), salt).ok()?;
    Some(hash.format_for_version(Version::TwoA).into())
}

/// A hash that no password matches: salt and checksum are zero.
fn dummy_hash(cost: u32) -> Bytes {
    format!("$2a${cost:02}${}", ".".repeat(53)).into()
}

fn start() -> SyncSender<Job> {
    let (queue, jobs) = sync_channel(QUEUE_MAX);
    let jobs = Arc::new(Mutex::new(jobs));
    for _ in 0..Passwords::threads() {
        let jobs = jobs.clone();
        let thread = thread::Builder::new().name("passwords".to_owned());
        if let Err(error) = thread.spawn(move || work(&jobs)) {
            // If no thread starts, the queue has no receiver and logins are rejected.
            tracing::error!(%error, "auth: cannot start a thread for password hashing");
        }
    }
    queue
}

fn work(jobs: &Mutex<Receiver<Job>>) {
    batching::reset_this_thread();
    loop {
        let job = jobs.lock().recv();
        match job {
            Ok(job) => job(),
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passwords(bcrypt_cost: u64) -> Passwords {
        Passwords::new(&Config {
            bcrypt_cost,
            ..Config::default()
        })
    }

    #[tokio::test]
    async fn only_the_correct_password_verifies() {
        let passwords = passwords(4);
        let hash = passwords.hash("one".to_owned()).await.unwrap();
        assert!(hash.starts_with(b"$2a$04$"));
        for (password, right) in [("one", true), ("two", false), ("", false)] {
            let answer = passwords.verify(password.to_owned(), Some(hash.clone()));
            assert_eq!(answer.await, Ok(right), "{password}");
        }
        for broken in ["", "x", "$2a$04$"] {
            let answer = passwords.verify(String::new(), Some(broken.into()));
            assert_eq!(answer.await, Ok(false), "{broken}");
        }
        assert_eq!(passwords.verify("one".to_owned(), None).await, Ok(false));
        // A test vector of jBCrypt.
        let known = "$2a$06$m0CrhHm10qJ3lXRY.5zDGO3rS2KdeeWLuGmsfGlMfOxih58VYVfxe";
        let answer = passwords.verify("a".to_owned(), Some(known.into()));
        assert_eq!(answer.await, Ok(true));
    }

    #[tokio::test]
    async fn password_that_bcrypt_would_truncate_is_rejected() {
        let passwords = passwords(4);
        let long = "x".repeat(PASSWORD_BYTES_MAX + 1);
        assert_eq!(passwords.hash(long).await, Err(AuthError::PasswordTooLong));
        assert!(passwords.hash("x".repeat(PASSWORD_BYTES_MAX)).await.is_ok());
    }

    #[test]
    fn invalid_bcrypt_cost_falls_back_to_the_default() {
        let costs = [3, 4, 31, 32, u64::MAX].map(|cost| passwords(cost).cost);
        assert_eq!(costs, [10, 4, 31, 10, 10]);
    }

    /// The duration of a login must not reveal whether a user exists.
    #[test]
    fn dummy_hash_for_unknown_users_has_the_configured_cost() {
        let hash = dummy_hash(11);
        let parts: bcrypt::HashParts = std::str::from_utf8(&hash).unwrap().parse().unwrap();
        assert_eq!(parts.get_cost(), 11);
    }
}
