//! Observes the calls on all members, for `sternpost top` and the console.

use crate::{
    actor::Actor,
    member::Member,
    rpc::waiting_calls,
    services::Services,
    watch::response::{FIELDS_BYTES, Response},
};
use futures_util::future::{join, join_all};
use std::{sync::Arc, time::Duration};
use sternpost_inspect::traffic::{event_key, summarize};
use sternpost_proto::{
    etcdserverpb::{WatchRequest, watch_request::RequestUnion},
    sternpostpb as pb,
};
use tokio::time::timeout;
use tonic::Status;

const WINDOW_DEFAULT: Duration = Duration::from_secs(1);
const WINDOW_MAX: Duration = Duration::from_secs(10);
/// How long another member may take beyond the window.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The calls on this member and on all others that answer. It needs no quorum.
pub async fn of_cluster(
    services: Arc<Services>,
    _: Actor,
    request: pb::TrafficRequest,
) -> Result<pb::TrafficResponse, Status> {
    let window = window(request)?;
    let prober = &services.prober;
    let others = prober
        .others()
        .into_iter()
        .map(|(id, mut client)| async move {
            let asked = client.traffic(prober.request(id, request));
            let answer = timeout(window + ANSWER_TIMEOUT, asked).await;
            (id, answer.ok().and_then(Result::ok))
        });
    let (own, others) = join(of_member(&services, request), join_all(others)).await;
    let (view, mut answers, mut silent_members) =
        (services.member.node.reads().view(), vec![own?], Vec::new());
    for (id, answer) in others {
        let known = view
            .members()
            .iter()
            .find(|(known, it)| known.0 == id && !it.name.is_empty());
        match answer {
            Some(answer) => answers.push(answer.into_inner()),
            None => silent_members
                .push(known.map_or_else(|| format!("{id:x}"), |(_, it)| it.name.clone())),
        }
    }
    Ok(pb::TrafficResponse {
        silent_members,
        ..summarize(answers)
    })
}

/// The flows and the hottest keys of this member.
pub async fn of_member(
    services: &Services,
    request: pb::TrafficRequest,
) -> Result<pb::TrafficResponse, Status> {
    let (window, member) = (window(request)?, &services.member);
    let observation = member.traffic.observe();
    let observation = observation.ok_or_else(|| {
        Status::resource_exhausted(
            "too many clients observe this member: close a console or a `sternpost top`",
        )
    })?;
    // A shutdown ends the observation early.
    let _ = timeout(window, member.stopping.cancelled()).await;
    waiting_calls().for_each(|row| observation.add(row));
    Ok(observation.finish())
}

/// Counts the watches of a stream by prefix, while the member is observed.
pub struct WatchTraffic(pub Arc<Member>, pub Actor);

impl WatchTraffic {
    /// Counts a new watch as a request.
    pub fn received(&self, request: &WatchRequest) {
        if self.0.traffic.is_observed()
            && let Some(RequestUnion::CreateRequest(create)) = &request.request_union
        {
            self.record(&create.key, 1, 0);
        }
    }

    /// Counts each list of events under the prefix of its first key.
    pub fn sent(&self, responses: &[Response]) {
        if !self.0.traffic.is_observed() {
            return;
        }
        for response in responses {
            if let Response::Events(events) = response {
                let bytes = events.watch_ids.len() * (FIELDS_BYTES + events.encoded.len());
                self.record(
                    event_key(&events.encoded).unwrap_or_default(),
                    0,
                    bytes as u64,
                );
            }
        }
    }

    fn record(&self, key: &[u8], requests: u64, sent_bytes: u64) {
        if let Self(member, Actor::Client(client)) = self {
            let caller = client.caller(member.node.reads().view().auth());
            let counts = pb::TrafficRow {
                requests,
                sent_bytes,
                ..Default::default()
            };
            member.traffic.record(&caller, "Watch", key, counts);
        }
    }
}

fn window(request: pb::TrafficRequest) -> Result<Duration, Status> {
    match Duration::from_millis(request.window_millis) {
        Duration::ZERO => Ok(WINDOW_DEFAULT),
        window if window <= WINDOW_MAX => Ok(window),
        _ => Err(Status::invalid_argument(
            "an observation can take at most 10 seconds",
        )),
    }
}
