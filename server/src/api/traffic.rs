//! Observes the calls on all members, for `sternpost top` and the console.

use crate::{actor::Actor, services::Services};
use futures_util::future::{join, join_all};
use std::{sync::Arc, time::Duration};
use sternpost_inspect::traffic::summarize;
use sternpost_proto::sternpostpb as pb;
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
    Ok(observation.finish())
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
