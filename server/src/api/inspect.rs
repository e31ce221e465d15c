//! Sternpost's own service `Inspect`. The crate `inspect` does the counting and checking.

use super::{generated::inspect_server::Inspect, limits, traffic};
use crate::{
    actor::Actor,
    error::ApiError,
    http::metrics_page,
    read::{ReadClass, throttle::Throttle},
    rpc,
    services::Services,
};
use std::{slice, sync::Arc, time::Duration};
use sternpost_config::ConsoleMode;
use sternpost_inspect::{
    self as inspect, UsageScan,
    doctor::{self, BackupState, Facts, Observation, Samples, StoredData, Summary},
};
use sternpost_proto::sternpostpb as pb;
use sternpost_storage::{ReadError, ReadView};
use tonic::Status;

/// A diagnosis compares two samples of the member's state. This is the wait between them.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(1);
/// A census (a count of keys, revisions and bytes by prefix) runs in batches of this many steps.
/// After each batch, it releases its reader thread, and stops if the client has disconnected.
const STEPS_PER_BATCH: usize = 100;

#[tonic::async_trait]
impl Inspect for Services {
    async fn usage(
        self: Arc<Self>,
        request: rpc::Request<pb::UsageRequest>,
    ) -> rpc::Response<pb::UsageResponse> {
        rpc::unary(self, request, usage).await
    }

    async fn report(
        self: Arc<Self>,
        request: rpc::Request<pb::ReportRequest>,
    ) -> rpc::Response<pb::ReportResponse> {
        rpc::unary(self, request, report).await
    }

    async fn browse(
        self: Arc<Self>,
        request: rpc::Request<pb::BrowseRequest>,
    ) -> rpc::Response<pb::BrowseResponse> {
        rpc::unary(self, request, browse).await
    }

    async fn search(
        self: Arc<Self>,
        request: rpc::Request<pb::SearchRequest>,
    ) -> rpc::Response<pb::SearchResponse> {
        rpc::unary(self, request, search).await
    }

    async fn backups(
        self: Arc<Self>,
        request: rpc::Request<pb::BackupsRequest>,
    ) -> rpc::Response<pb::BackupsResponse> {
        rpc::unary(self, request, backups).await
    }

    async fn history(
        self: Arc<Self>,
        request: rpc::Request<pb::HistoryRequest>,
    ) -> rpc::Response<pb::HistoryResponse> {
        rpc::unary(self, request, history).await
    }

    async fn session(
        self: Arc<Self>,
        request: rpc::Request<pb::SessionRequest>,
    ) -> rpc::Response<pb::SessionResponse> {
        rpc::unary(self, request, session).await
    }

    async fn terms(
        self: Arc<Self>,
        request: rpc::Request<pb::TermsRequest>,
    ) -> rpc::Response<pb::TermsResponse> {
        rpc::unary(self, request, terms).await
    }

    async fn traffic(
        self: Arc<Self>,
        request: rpc::Request<pb::TrafficRequest>,
    ) -> rpc::Response<pb::TrafficResponse> {
        rpc::unary(self, request, traffic::of_cluster).await
    }

    async fn limits(
        self: Arc<Self>,
        request: rpc::Request<pb::LimitsRequest>,
    ) -> rpc::Response<pb::LimitsResponse> {
        rpc::unary(self, request, limits::list).await
    }

    async fn change_limits(
        self: Arc<Self>,
        request: rpc::Request<pb::ChangeLimitsRequest>,
    ) -> rpc::Response<pb::LimitsResponse> {
        rpc::unary_with(limits::decode, self, request, limits::change).await
    }
}

async fn usage(
    services: Arc<Services>,
    _: Actor,
    request: pb::UsageRequest,
) -> Result<pb::UsageResponse, Status> {
    let has_census = services
        .member
        .usage
        .as_ref()
        .is_some_and(|it| it.census().is_some());
    Ok(pb::UsageResponse {
        member_id: services.member.identity.member_id,
        ..counts(&services, request.recount || !has_census).await?
    })
}

/// Returns traffic statistics and a census. If `recount` is set, it takes a new census. Otherwise
/// it returns the most recent census, if there is one.
async fn counts(services: &Services, recount: bool) -> Result<pb::UsageResponse, ApiError> {
    let new = if recount {
        Some(count(services).await?)
    } else {
        None
    };
    let Some(usage) = &services.member.usage else {
        return Ok(new.unwrap_or_default());
    };
    new.iter().for_each(|new| usage.keep(new.clone()));
    Ok(usage.with_traffic(new.or_else(|| usage.census()).unwrap_or_default()))
}

/// Takes a census of this member's store. It needs no quorum, so it also works during an outage.
async fn count(services: &Services) -> Result<pb::UsageResponse, ApiError> {
    let view = services.member.node.reads().view();
    let mut census = UsageScan::begin(&view);
    loop {
        let (reader, view) = (services.reader.clone(), view.clone());
        let steps = move || {
            let mut throttle = Throttle::new(&reader);
            let result = (0..STEPS_PER_BATCH).find_map(|_| {
                throttle.pause();
                census.step(&view).transpose()
            });
            (census, result)
        };
        match services.reader.pool.run(ReadClass::Hashes, steps).await? {
            (_, Some(result)) => return Ok(result?),
            (same, None) => census = same,
        }
    }
}

async fn report(
    services: Arc<Services>,
    _: Actor,
    request: pb::ReportRequest,
) -> Result<pb::ReportResponse, Status> {
    let mut refusals = Vec::new();
    let mut diagnosis = None;
    if request.diagnose {
        let usage = counts(&services, request.recount).await?;
        services.prober.probe_all().await;
        let before = on_reader(&services, |it| Ok(observe(it))).await?;
        let traffic = services.member.traffic.observe();
        let observed = tokio::time::sleep(OBSERVATION_PERIOD);
        ((), refusals) = tokio::join!(observed, services.prober.tls_refusals(OBSERVATION_PERIOD));
        diagnosis = Some((
            usage,
            before,
            traffic.map(|it| it.finish()).unwrap_or_default(),
        ));
        services.prober.probe_all().await;
    }
    on_reader(&services, move |services| {
        let (member, mut now) = (&services.member, observe(services));
        let (config, view) = (&member.config, &member.node.reads().view());
        if let Some((usage, before, traffic)) = &diagnosis {
            now.report.findings = doctor::diagnose(&Facts {
                name: &config.name,
                config: Some(config),
                before,
                now: &now,
                history: &member.history.counters(),
                stored: &StoredData::read(view, usage)?,
                clients: &member.history.recent(usage.clients.clone()),
                traffic,
                tls_refusals: &refusals,
            });
        }
        now.report.summary = Summary::new(slice::from_ref(&now), Vec::new()).lines();
        if request.details {
            now.report.metrics = now.metrics.0;
            now.report.configuration = doctor::configuration(config);
            now.report.log = sternpost_process::logging::recent_lines();
        }
        Ok(now.report)
    })
    .await
}

fn observe(services: &Services) -> Observation {
    let member = &services.member;
    let (view, metrics) = (member.node.reads().view(), Samples(metrics_page(services)));
    let alarms = view.alarms().iter().map(|it| it.alarm().as_str_name());
    let mut report = pb::ReportResponse {
        cluster_id: member.identity.cluster_id,
        member_id: member.identity.member_id,
        leader: member.node.status().leadership.leader.unwrap_or(0),
        revision: view.revision(),
        keys: view.keys_total(),
        db_bytes: member.node.reads().sizes().db_bytes,
        quota_bytes: member.config.effective_quota_bytes().unwrap_or(0),
        alarms: alarms.map(str::to_owned).collect(),
        last_backup_unix_secs: member.metrics.backup.last_saved.get(),
        uptime_millis: member.started.elapsed().as_millis() as u64,
        requests: Some(metrics.timed("etcd_server_request_duration_seconds")),
        log_syncs: Some(metrics.timed("etcd_disk_wal_fsync_duration_seconds")),
        mixed_mode: member.mixed().map(|mixed| pb::MixedMode {
            is_kept: mixed.is_kept(),
            settles_unix_millis: mixed.time_to_settle().map_or(0, |left| {
                (inspect::unix_millis() as i64).saturating_add(left.as_millis() as i64)
            }),
        }),
        ..Default::default()
    };
    services.prober.states.describe(&view, &mut report);
    Observation { report, metrics }
}

async fn browse(
    services: Arc<Services>,
    actor: Actor,
    request: pb::BrowseRequest,
) -> Result<pb::BrowseResponse, Status> {
    let (key, end) = inspect::range_of(&request.prefix);
    let view = permitted_view(&services, &actor, &key, &end).await?;
    on_reader(&services, move |services| {
        let estimate = |prefix: &[u8]| services.member.usage.as_ref()?.bytes_of(prefix);
        inspect::browse(&view, &request, estimate)
    })
    .await
}

async fn search(
    services: Arc<Services>,
    actor: Actor,
    request: pb::SearchRequest,
) -> Result<pb::SearchResponse, Status> {
    let (key, end) = inspect::range_of(&request.prefix);
    let view = permitted_view(&services, &actor, &key, &end).await?;
    let step = move || inspect::search(&view, &request).map_err(ApiError::from);
    Ok(services.reader.pool.run(ReadClass::Long, step).await??)
}

async fn backups(
    services: Arc<Services>,
    _: Actor,
    _: pb::BackupsRequest,
) -> Result<pb::BackupsResponse, Status> {
    let seen = on_reader(&services, |it| Ok(observe(it))).await?;
    let listed = crate::backup::restorable(&services.member, &services.prober.states)
        .await
        .map_err(|error| {
            tracing::warn!(%error, "the backup location can't be listed");
            Status::unavailable("the backup location can't be listed: see this member's log")
        })?;
    let state = BackupState::new(&[seen], Some(&Ok(listed.clone())));
    Ok(pb::BackupsResponse {
        summary: state.lines(),
        findings: Vec::from_iter(state.finding()),
        ..listed
    })
}

async fn history(
    services: Arc<Services>,
    actor: Actor,
    request: pb::HistoryRequest,
) -> Result<pb::HistoryResponse, Status> {
    let view = permitted_view(&services, &actor, &request.key, b"").await?;
    on_reader(&services, move |_| inspect::history(&view, &request)).await
}

async fn session(
    services: Arc<Services>,
    actor: Actor,
    _: pb::SessionRequest,
) -> Result<pb::SessionResponse, Status> {
    let member = &services.member;
    Ok(pb::SessionResponse {
        user: actor.proposal_identity(|| member.node.reads().view())?.0,
        is_admin: member.check_permission(&actor, |it| it.admin()).is_ok(),
        console_writes: member.config.sternpost_console == ConsoleMode::Write,
    })
}

async fn terms(
    services: Arc<Services>,
    _: Actor,
    _: pb::TermsRequest,
) -> Result<pb::TermsResponse, Status> {
    services.reader.read_index().await?;
    let history = Some(services.member.node.reads().view().term_history());
    Ok(pb::TermsResponse { history })
}

/// Returns a view for a linearizable read. Fails if the caller may not read the range.
async fn permitted_view(
    services: &Services,
    actor: &Actor,
    key: &[u8],
    end: &[u8],
) -> Result<Arc<ReadView>, ApiError> {
    services.reader.read_index().await?;
    let view = services.member.node.reads().view();
    actor.check_permission(&view, |rights| rights.range(key, end))?;
    Ok(view)
}

async fn on_reader<T: Send + 'static>(
    services: &Arc<Services>,
    read: impl FnOnce(&Services) -> Result<T, ReadError> + Send + 'static,
) -> Result<T, Status> {
    let shared = services.clone();
    let read = move || read(&shared).map_err(ApiError::from);
    Ok(services.reader.pool.run(ReadClass::Short, read).await??)
}
