//! Messages and requests from etcd members.

mod coalesce;
mod dispatch;
mod duties;
mod follower;
mod import;
mod routes;
mod streams;

pub(crate) use self::{dispatch::Inbox, routes::Routes, streams::exchange};
pub use duties::{Host, PromoteError};

use crate::{codec::entry, link::Links};
use anyhow::bail;
use std::{path::PathBuf, sync::Arc, time::Duration};
use sternpost_config::Config;
use sternpost_datadir::takeover::{Translator, V2_KEYS};
use sternpost_proto::{etcdlog::Entry, internal::log_entry::Payload};
use sternpost_raft::RaftNode;
use sternpost_storage::layout;
use tokio::sync::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

/// The parts of this member that messages from etcd need.
pub(crate) struct Local {
    pub(crate) node: RaftNode,
    pub(crate) links: Arc<Links>,
    translator: Translator,
    pub(crate) learners_max: u64,
    pub(crate) election_timeout: Duration,
    pub(crate) request_timeout: Duration,
    /// The file for the database of a snapshot that is being received.
    pub(crate) spool: Arc<Mutex<PathBuf>>,
    /// Membership changes share this lock, and the end of mixed mode takes it alone.
    pub(crate) changing: RwLock<()>,
    /// Cancelled when an etcd member reports that this member was removed.
    pub(crate) removed: CancellationToken,
}

impl Local {
    pub(crate) fn new(config: &Config, node: RaftNode, links: Arc<Links>) -> Self {
        let spool = layout::incoming_from_etcd(&layout::member(&config.data_dir));
        // The file exists only if the last run was interrupted.
        let _ = std::fs::remove_file(&spool);
        Self {
            node,
            links,
            translator: Translator::of(config),
            learners_max: config.max_learners,
            election_timeout: config.election_timeout,
            request_timeout: config.request_timeout(),
            spool: Arc::new(Mutex::new(spool)),
            changing: RwLock::new(()),
            removed: CancellationToken::new(),
        }
    }

    /// Our form of a normal entry of etcd.
    pub(crate) fn translate(&self, received: &Entry) -> anyhow::Result<Payload> {
        if self.is_joining() && entry::writes_v2(received) {
            bail!(V2_KEYS);
        }
        entry::from_etcd(received, &self.translator)
    }

    /// Whether this member has never served. One that has skips v2 writes, or one such write would
    /// stop all Sternpost members at once.
    fn is_joining(&self) -> bool {
        let (own, view) = (self.node.identity().member_id, self.node.reads().view());
        let mut members = view.members().iter();
        !members.any(|(id, it)| id.0 == own && !it.client_urls.is_empty())
    }
}
