//! Runs the backup tasks for the length of a session.

use super::{
    archive, context::Context, heartbeat, location_check, session::BackupSession, snapshots,
};
use std::time::Duration;
use sternpost_backup::{Catalog, Keys, Recipients, Repository, Scope, Timeline};
use tokio::time::{sleep, timeout};

/// How long the tasks may take to finish or abort their uploads when the session ends.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping member may take to stop its raft node.
const NODE_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The name under which errors of `open` are reported.
const OPENING: &str = "opening the backup location";
const RECIPIENTS_FLAG: &str = "--sternpost-backup-recipients";

/// Takes backups until the session ends.
pub async fn run(context: &Context) {
    let session = BackupSession::new(context);
    tokio::select! {
        () = work(&session) => {}
        () = deadline(&session) => tracing::warn!("the backup location is slow: the last uploads are abandoned"),
    }
    context.duty.set_uploading(false);
    context.reader.member.metrics.backup.ended();
}

async fn work(session: &BackupSession<'_>) {
    let Some((repository, timeline)) = session
        .ended
        .run_until_cancelled(open(session))
        .await
        .flatten()
    else {
        return;
    };
    tracing::info!(
        cluster = session.cluster,
        timeline = session.timeline(),
        backups = timeline.fulls.len(),
        "this member takes the cluster's backups"
    );
    session.context.reader.member.metrics.backup.active.set(1);
    archive::resume(session, &timeline);
    tokio::join!(
        snapshots::run(session, &repository, timeline),
        archive::run(session, &repository),
        heartbeat::run(session, &repository)
    );
}

/// Ends the session when it is time, and returns when the tasks must have finished.
async fn deadline(session: &BackupSession<'_>) {
    while !session.has_ended()
        && session.context.has_duty()
        && session.is_on_timeline()
        && session.archive_every == session.context.archive_every()
    {
        session.pause().await;
    }
    session.ended.cancel();
    if session.context.reader.member.stopping.is_cancelled() {
        let _ = timeout(NODE_STOP_TIMEOUT, session.context.node_stopped.cancelled()).await;
    }
    sleep(CLEANUP_TIMEOUT).await;
}

/// Opens the location. Returns `None` if the session ends first.
async fn open(session: &BackupSession<'_>) -> Option<(Repository, Timeline)> {
    let plan = &session.context.plan;
    while !session.has_ended() {
        let opened = async {
            let (location, _) = Scope::split(&plan.location).await?;
            let repository = Repository::create(&location)?.with_compression(plan.compresses);
            let timeline = location_check::own_timeline(session, &repository).await?;
            let keys = Keys {
                recipients: recipients(session, &repository).await?,
                identities: None,
            };
            anyhow::Ok((repository.with_keys(keys), timeline))
        };
        match opened.await {
            Ok(opened) => {
                session.failures.end(OPENING);
                return Some(opened);
            }
            Err(error) => session.failures.report(OPENING, &error).await,
        }
    }
    None
}

/// The keys in the flag, or else those that the location records for the cluster.
async fn recipients(
    session: &BackupSession<'_>,
    repository: &Repository,
) -> anyhow::Result<Option<Recipients>> {
    if let Some(given) = &session.context.plan.recipients {
        return Ok(Some(given.clone()));
    }
    let (cluster, lineage) = (session.cluster.as_str(), &session.lineage);
    let catalog = match lineage.len() {
        1 => Catalog::load(repository, Some(cluster)).await?,
        _ => Catalog::load_around(repository, Some(cluster)).await?,
    };
    let recorded = repository.recorded_recipients(&catalog, cluster, lineage, RECIPIENTS_FLAG);
    let recorded = recorded.await?;
    if recorded.as_ref().is_some_and(Recipients::encrypts) {
        tracing::info!(
            "{RECIPIENTS_FLAG} is not set: encrypting for the keys of the cluster's earlier backups"
        );
    }
    Ok(recorded)
}
