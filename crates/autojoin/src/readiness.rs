//! Publishes a member's standing to the parts of the server that follow it.

use crate::standing::Standing;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::watch;

const STARTING: &str = "the member doesn't serve clients yet";

/// Written by the supervisor. Read by the startup, the health check and the backups.
#[derive(Debug)]
pub struct Readiness {
    standing: watch::Sender<Standing>,
    is_serving: AtomicBool,
}

impl Readiness {
    pub(crate) fn new() -> Self {
        Self {
            standing: watch::Sender::new(Standing::Isolated(STARTING.to_owned())),
            is_serving: AtomicBool::new(false),
        }
    }

    /// Whether the member may act for the cluster.
    pub fn may_act(&self) -> bool {
        *self.standing.borrow() == Standing::Acting
    }

    /// Waits until the member may act for the cluster.
    pub async fn granted(&self) {
        let mut standing = self.standing.subscribe();
        let _ = standing.wait_for(|it| *it == Standing::Acting).await;
    }

    /// The error says why the member is not ready.
    pub fn check(&self) -> Result<(), String> {
        match &*self.standing.borrow() {
            Standing::Retiring(why) | Standing::Isolated(why) | Standing::Unready(why) => {
                Err(why.clone())
            }
            Standing::Acting if self.is_serving.load(Relaxed) => Ok(()),
            Standing::Acting => Err(STARTING.to_owned()),
        }
    }

    /// Records that the member accepts clients.
    pub fn set_serving(&self) {
        self.is_serving.store(true, Relaxed);
    }

    pub(crate) fn set(&self, standing: Standing) {
        self.standing.send_replace(standing);
    }
}
