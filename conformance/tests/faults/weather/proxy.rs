//! A TCP proxy in front of a member's peer port, like the sidecar of a service mesh.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Where the member listens. Only the proxy on its host can reach that address.
pub const BACKEND: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2381);

/// Only entries and proposals have this many bytes at once.
const LARGE_BYTES: usize = 8000;

/// A running proxy. Dropping it stops the proxy.
pub struct Proxy {
    faults: Arc<Mutex<Faults>>,
    resets: watch::Sender<()>,
}

#[derive(Default)]
struct Faults {
    stalls_until: Option<Instant>,
    loses_until: Option<Instant>,
    forgets_a_connection: bool,
}

impl Proxy {
    /// Listens at `address`, on a new thread in the network namespace of the calling one.
    pub fn start(address: SocketAddr) -> Self {
        let listener = std::net::TcpListener::bind(address).expect("the port is free");
        listener.set_nonblocking(true).expect("it is a socket");
        let (faults, (resets, reset)) = (Arc::default(), watch::channel(()));
        let serving = serve(listener, Arc::clone(&faults), reset);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        std::thread::spawn(move || runtime.expect("a runtime starts").block_on(serving));
        Self { faults, resets }
    }

    /// Holds back all bytes for this time.
    pub fn stall(&self, time: Duration) {
        lock(&self.faults).stalls_until = Some(Instant::now() + time);
    }

    /// Discards all bytes for this time, and keeps the connections open.
    pub fn lose(&self, time: Duration) {
        lock(&self.faults).loses_until = Some(Instant::now() + time);
    }

    /// The next connection that carries much data stays open, but forwards nothing ever again.
    pub fn forget_a_connection(&self) {
        lock(&self.faults).forgets_a_connection = true;
    }

    /// Whether [`Self::forget_a_connection`] has found its connection.
    pub fn has_forgotten(&self) -> bool {
        !lock(&self.faults).forgets_a_connection
    }

    /// Resets all connections.
    pub fn reset(&self) {
        self.resets.send_replace(());
    }
}

fn lock(faults: &Mutex<Faults>) -> MutexGuard<'_, Faults> {
    faults.lock().expect("no holder panics")
}

async fn serve(
    listener: std::net::TcpListener,
    faults: Arc<Mutex<Faults>>,
    mut reset: watch::Receiver<()>,
) {
    let listener = TcpListener::from_std(listener).expect("there is a runtime");
    loop {
        tokio::select! {
            biased;
            changed = reset.changed() => if changed.is_err() { return },
            Ok((near, _)) = listener.accept() => {
                tokio::spawn(relay(near, Arc::clone(&faults), reset.clone()));
            }
        }
    }
}

async fn relay(
    mut near: TcpStream,
    faults: Arc<Mutex<Faults>>,
    mut reset: watch::Receiver<()>,
) -> std::io::Result<()> {
    let mut far = TcpStream::connect(BACKEND).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
    let copying = async {
        let is_forgotten = tokio::select! {
            it = copy(from_near, to_far, &faults) => it,
            it = copy(from_far, to_near, &faults) => it,
        };
        if is_forgotten.is_some() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = copying => return Ok(()),
        _ = reset.changed() => {}
    }
    near.set_zero_linger()?;
    far.set_zero_linger()
}

/// Returns `None` once the connection has ended, and `Some` if the proxy forgets it.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, faults: &Mutex<Faults>) -> Option<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let length = from.read(&mut buffer).await.ok().filter(|it| *it > 0)?;
        if length >= LARGE_BYTES && std::mem::take(&mut lock(faults).forgets_a_connection) {
            return Some(());
        }
        let stall = lock(faults).stalls_until.filter(|it| Instant::now() < *it);
        if let Some(until) = stall {
            sleep_until(until).await;
        }
        let is_lost = lock(faults)
            .loses_until
            .is_some_and(|it| Instant::now() < it);
        if !is_lost {
            to.write_all(&buffer[..length]).await.ok()?;
        }
    }
}
