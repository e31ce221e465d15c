//! Lists the backup location for a request. Any member can do that, whether or not it takes the
//! backups.

use anyhow::anyhow;
use std::time::Duration;
use sternpost_backup::{Location, Repository, Scope};
use tokio::sync::{Mutex, oneshot};

const LISTING_TIMEOUT: Duration = Duration::from_secs(30);

/// Allows one listing at a time, however many consoles are open.
static LISTING: Mutex<()> = Mutex::const_new(());

/// Opens a location, and returns what `load` reads from it.
pub async fn list_catalog<T: Send + 'static>(
    location: Location,
    load: impl AsyncFnOnce(&Repository) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let turn = LISTING.lock().await;
    let (sender, listed) = oneshot::channel();
    // A location that hangs must block neither the caller's thread nor the exit of the process.
    let thread = std::thread::Builder::new().name("backup-list".to_owned());
    let started = thread.spawn(move || {
        let _turn = turn;
        let catalog = block_on(async {
            let (location, _) = Scope::split(&location).await?;
            load(&Repository::open(&location)?).await
        });
        // The client may have disconnected.
        let _ = sender.send(catalog);
    });
    started?;
    listed.await?
}

fn block_on<T>(listing: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime?
        .block_on(async { tokio::time::timeout(LISTING_TIMEOUT, listing).await })
        .map_err(|_| anyhow!("no answer within {LISTING_TIMEOUT:?}"))?
}
