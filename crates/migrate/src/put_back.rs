//! Restores keys from a backup into a running cluster.

use crate::{SourceOptions, connect, errors::MigrateError, runtime, source::SourceCluster};
use sternpost_proto::{
    etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest, compare, request_op::Request},
    mvccpb::KeyValue,
};

/// The outcome for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutBack {
    /// The key was missing from the cluster.
    Created,
    /// The key had a different value in the cluster.
    Replaced,
    /// Another client changed the key concurrently, so it was left alone.
    Skipped,
}

impl PutBack {
    /// The label for this outcome in the command's output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "create",
            Self::Replaced => "replace",
            Self::Skipped => "skip (changed meanwhile)",
        }
    }
}

/// Creates missing keys, and overwrites keys whose values differ. A dry run changes nothing.
/// `on_change` is called for each key that differs from the backup. Returns the number of changes.
/// Leases are not restored: most have expired since the backup was taken.
pub fn put_back(
    options: &SourceOptions,
    keys: &[KeyValue],
    dry_run: bool,
    on_change: &mut dyn FnMut(PutBack, &[u8]),
) -> anyhow::Result<usize> {
    let runtime = runtime()?;
    let cluster = connect(options, &runtime)?;
    let changed = runtime.block_on(async {
        let mut changed = 0;
        for kv in keys {
            if let Some(change) = put(&cluster, kv, dry_run).await? {
                changed += usize::from(change != PutBack::Skipped);
                on_change(change, &kv.key);
            }
        }
        Ok(changed)
    });
    changed.map_err(|error: MigrateError| error.into())
}

/// Puts a key, unless the key already has this value, or another client changes it between our read
/// and our write.
async fn put(
    cluster: &SourceCluster,
    kv: &KeyValue,
    dry_run: bool,
) -> Result<Option<PutBack>, MigrateError> {
    let current = cluster.key(kv.key.clone()).await?;
    let change = match &current {
        Some(current) if current.value == kv.value => return Ok(None),
        Some(_) => PutBack::Replaced,
        None => PutBack::Created,
    };
    if dry_run {
        return Ok(Some(change));
    }
    let is_unchanged = Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key: kv.key.clone(),
        target_union: Some(compare::TargetUnion::ModRevision(
            current.map_or(0, |current| current.mod_revision),
        )),
        ..Default::default()
    };
    let put = Request::RequestPut(PutRequest {
        key: kv.key.clone(),
        value: kv.value.clone(),
        ..Default::default()
    });
    let succeeded = cluster.txn(TxnRequest {
        compare: vec![is_unchanged],
        success: vec![RequestOp { request: Some(put) }],
        failure: Vec::new(),
    });
    Ok(Some(match succeeded.await? {
        true => change,
        false => PutBack::Skipped,
    }))
}
