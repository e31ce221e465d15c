//! Whether this member sends its clients to the others. `cluster::shedding` decides.

use crate::error::ApiError;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio_util::sync::CancellationToken;

/// Why a member can't serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// The store or the log waits for space, or is about to.
    Full,
    /// A client's read has recently failed on the disk.
    Unreadable,
    /// The disk hangs, for example, or a snapshot takes long or doesn't fit.
    Behind,
    /// The CORRUPT alarm says that the data differs from that of the others. Only reads are refused,
    /// because the alarm rejects the writes.
    Diverged,
}

impl Unfit {
    fn text(self) -> &'static str {
        match self {
            Self::Full => "no space left on device",
            Self::Unreadable => "stored data can't be read",
            Self::Behind => "this member has fallen behind the others",
            Self::Diverged => "this member's data differs from that of the others",
        }
    }
}

/// The state that each call checks.
#[derive(Default)]
pub struct Shedding {
    is_active: AtomicBool,
    /// The token is cancelled while there is a reason.
    state: Mutex<(Option<Unfit>, CancellationToken)>,
}

impl Shedding {
    /// Whether calls that need the cluster are refused.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// Why they are refused, if they are.
    pub fn reason(&self) -> Option<Unfit> {
        self.is_active().then(|| self.state.lock().0).flatten()
    }

    /// Whether they are refused because this member lacks the others' entries.
    pub fn is_behind(&self) -> bool {
        self.state.lock().0 == Some(Unfit::Behind)
    }

    /// Refuses such a call. It must have had no effect yet, because clients repeat it.
    pub fn check(&self) -> Result<(), ApiError> {
        if self.is_active() {
            Err(ApiError::UseAnotherMember)
        } else {
            Ok(())
        }
    }

    /// Tells the operator why calls are refused, if they are.
    pub fn report(&self) -> Option<String> {
        let reason = self.state.lock().0?.text();
        Some(format!("{reason}, so clients are sent to other members"))
    }

    /// A token that is cancelled when open streams must move to another member.
    pub fn begun(&self) -> CancellationToken {
        self.state.lock().1.clone()
    }

    /// Begins or ends the shedding.
    pub fn set(&self, reason: Option<Unfit>) {
        let (known, begun) = &mut *self.state.lock();
        self.is_active.store(reason.is_some(), Relaxed);
        match (std::mem::replace(known, reason), reason) {
            (None, Some(reason)) => {
                begun.cancel();
                tracing::warn!(reason = reason.text(), "sending clients to other members");
            }
            (Some(_), None) => {
                *begun = CancellationToken::new();
                tracing::info!("serving clients again");
            }
            _ => {}
        }
    }
}
