//! Probes the other members periodically, as etcd does for its metrics.
//!
//! A member counts as active from the first contact in either direction. A starting member probes
//! all others right away, so they notice immediately that it is back. If a member was removed and
//! doesn't know that yet, it finds out from the responses to its probes.
//!
//! The prober acts on no answer itself. It passes them to the backup duty, the comparison of digests
//! and the member's table of peers.

use super::{
    announce, backup_duty::BackupDuty, digests::DigestMismatch, lag::Lag, leader::LeaderLink,
};
use crate::member::{Fitness, Member, PeerState};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use sternpost_inspect::doctor::PeerStates;
use sternpost_proto::internal::{self as pb, ProbeRequest, duties_client::DutiesClient};
use sternpost_raft::peer::{MemberConnection, PeerError};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};
use tonic::Request;

/// The interval between probes. It is short, so that a removed member stops soon.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The probe interval for inactive members, equal to etcd's reconnect interval. It is short,
/// because membership changes count a member as healthy only after it has been active for a while.
const INACTIVE_PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A member that takes longer to answer counts as inactive.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The health of the other members.
#[derive(Default)]
pub struct Probes {
    /// When each member became active. `None` if it didn't answer the last probe.
    since: Mutex<BTreeMap<u64, Option<Instant>>>,
}

impl Probes {
    /// Every other member, and whether it is active.
    pub fn active(&self) -> Vec<(u64, bool)> {
        let since = self.since.lock();
        let active = since.iter().map(|(id, since)| (*id, since.is_some()));
        active.collect()
    }

    /// Whether a member has answered every probe for at least `time`.
    pub fn is_active_for(&self, id: u64, time: Duration) -> bool {
        let since = self.since.lock().get(&id).copied().flatten();
        since.is_some_and(|since| since.elapsed() >= time)
    }

    fn set_active(&self, id: u64) {
        let mut all = self.since.lock();
        all.entry(id).or_default().get_or_insert_with(Instant::now);
    }

    /// Records the result of a probe that was started at `begun`. Returns true if the member has
    /// just become inactive.
    fn record_probe(&self, id: u64, active: bool, begun: Instant) -> bool {
        if active {
            self.set_active(id);
            return false;
        }
        let mut all = self.since.lock();
        let since = all.entry(id).or_default();
        // The peer stays active if it has called this member since the probe started.
        since.take_if(|since| *since <= begun).is_some()
    }
}

/// The connection to a member.
struct Link {
    urls: Vec<String>,
    client: DutiesClient<MemberConnection>,
    /// Whether it was logged that the peer is not a Sternpost member.
    is_reported: bool,
    lag: Lag,
}

/// Probes the other members.
pub struct Prober {
    /// State that all parts of the server share.
    pub member: Arc<Member>,
    /// Which members are active.
    pub probes: Probes,
    /// The members' last responses, for `Inspect` reports.
    pub states: PeerStates,
    backup_duty: Arc<BackupDuty>,
    mismatch: Arc<DigestMismatch>,
    pub(super) leader_link: Arc<LeaderLink>,
    links: Mutex<BTreeMap<u64, Link>>,
    /// Notified when the member list or a peer URL has changed.
    changed: Notify,
}

/// Probes until the server stops.
pub async fn run(prober: Arc<Prober>) {
    let member = &prober.member;
    let regularly = async {
        loop {
            let next = Instant::now() + PROBE_INTERVAL;
            prober.probe_all().await;
            while prober.wait_for_next_probe(next).await {
                prober.probe_inactive().await;
            }
        }
    };
    let on_demand = (member.peers).refresh(|| member.other_voters(), |id| prober.state_of(id));
    tokio::join!(regularly, on_demand);
}

impl Prober {
    /// Creates a prober that hasn't probed any member yet.
    pub fn new(
        member: Arc<Member>,
        leader_link: Arc<LeaderLink>,
        backup_duty: Arc<BackupDuty>,
        mismatch: Arc<DigestMismatch>,
    ) -> Self {
        Self {
            member,
            probes: Probes::default(),
            states: PeerStates::default(),
            backup_duty,
            mismatch,
            leader_link,
            links: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Requests an immediate probe, because the member list has changed.
    pub fn probe_soon(&self) {
        self.changed.notify_one();
    }

    /// Wraps a message in a request that identifies this member as the caller.
    pub fn request<T>(&self, to: u64, message: T) -> Request<T> {
        self.leader_link.request(to, message)
    }

    /// Probes one member, without recording the result.
    pub async fn ask(
        &self,
        id: u64,
        client: &mut DutiesClient<MemberConnection>,
        digest_at: Option<u64>,
    ) -> Option<pb::ProbeResponse> {
        let message = ProbeRequest {
            digest_at,
            take_backups: self.backup_duty.is_assigned_to(id),
        };
        let answer = client.probe(self.request(id, message)).await;
        answer.ok().map(tonic::Response::into_inner)
    }

    /// Probes a member for the table of peers, unless it is inactive.
    async fn state_of(&self, id: u64) -> Option<PeerState> {
        let is_active = self.probes.is_active_for(id, Duration::ZERO);
        let (_, mut client) = self
            .others()
            .into_iter()
            .find(|it| it.0 == id && is_active)?;
        if self.member.etcd_member(id).is_some() {
            // etcd exits when it has no room.
            let room_bytes = u64::MAX;
            return Some(PeerState {
                fitness: Fitness::Fit { room_bytes },
                applied_index: 0,
            });
        }
        let limit = self.member.config.request_timeout() / 2;
        let answer = timeout(limit, self.ask(id, &mut client, None))
            .await
            .ok()??;
        Some(PeerState {
            fitness: Fitness::from_field(answer.room_bytes),
            applied_index: answer.applied_index,
        })
    }

    /// Waits until the next probe is due. Returns true if only inactive members need a probe.
    async fn wait_for_next_probe(&self, all_at: Instant) -> bool {
        let has_lost = self.probes.since.lock().values().any(Option::is_none);
        let lost_at = Instant::now() + INACTIVE_PROBE_INTERVAL;
        let only_lost = has_lost && lost_at < all_at;
        tokio::select! {
            () = self.changed.notified() => false,
            () = sleep_until(if only_lost { lost_at } else { all_at }) => only_lost,
        }
    }

    /// Probes all other members now.
    pub async fn probe_all(&self) {
        self.backup_duty.assign(&self.member);
        let probes = self.others().into_iter();
        join_all(probes.map(|(id, client)| self.probe(id, client))).await;
    }

    async fn probe_inactive(&self) {
        let mut lost = self.others();
        lost.retain(|(id, _)| !self.probes.is_active_for(*id, Duration::ZERO));
        join_all(lost.into_iter().map(|(id, client)| self.probe(id, client))).await;
    }

    /// Marks a peer as active when a request from it arrives, and notes where it listens.
    pub fn note_call<T>(&self, id: u64, request: &Request<T>) {
        let source = request.extensions().get::<SocketAddr>();
        let addresses = source.map(|it| announce::read(request.metadata(), it.ip()));
        if let Some(addresses) = addresses.filter(|it| !it.is_empty()) {
            self.leader_link.note_addresses(id, addresses);
        }
        let view = self.member.node.reads().view();
        if view.members().iter().any(|(known, _)| known.0 == id) {
            self.probes.set_active(id);
        }
    }

    /// The other members, with connections to their current peer URLs.
    pub fn others(&self) -> Vec<(u64, DutiesClient<MemberConnection>)> {
        let view = self.member.node.reads().view();
        let own = self.member.identity.member_id;
        let listed = || view.members().iter().filter(|(id, _)| id.0 != own);
        let is_member = |id: &u64| listed().any(|(known, _)| known.0 == *id);
        let mut links = self.links.lock();
        links.retain(|id, _| is_member(id));
        self.probes.since.lock().retain(|id, _| is_member(id));
        for (id, record) in listed() {
            let known = links.get(&id.0);
            if known.is_none_or(|link| link.urls != record.peer_urls) {
                let client = self.leader_link.to(id.0, &record.peer_urls);
                let urls = record.peer_urls.clone();
                links.insert(
                    id.0,
                    Link {
                        urls,
                        client,
                        is_reported: false,
                        lag: Lag::new(Instant::now()),
                    },
                );
            }
        }
        let clients = links.iter().map(|(id, link)| (*id, link.client.clone()));
        clients.collect()
    }

    /// The lag of each learner behind this member. Empty on a learner.
    pub fn learner_lags(&self) -> Vec<(u64, Duration)> {
        if self.member.role.is_learner() {
            return Vec::new();
        }
        let (view, links) = (self.member.node.reads().view(), self.links.lock());
        let learners = view.members().iter().filter(|(_, it)| it.is_learner);
        let lags = learners.filter_map(|(id, _)| Some((id.0, links.get(&id.0)?.lag.duration())));
        lags.collect()
    }

    fn note_error(&self, id: u64, error: &PeerError) {
        if *error == PeerError::Removed {
            self.member.role.set_removed();
        } else if *error == PeerError::RemovedWithWrites {
            self.member.set_removed_with_writes(id);
        } else if *error == PeerError::ForeignServer
            && let Some(link) = self.links.lock().get_mut(&id)
            && !std::mem::replace(&mut link.is_reported, true)
        {
            tracing::warn!(member = format!("{id:x}"), urls = ?link.urls, %error, "peer does not respond");
        }
    }

    async fn probe(&self, id: u64, mut client: DutiesClient<MemberConnection>) {
        let applied = self.member.node.reads().view().applied();
        let message = ProbeRequest {
            digest_at: applied.map(|mark| mark.index),
            take_backups: self.backup_duty.is_assigned_to(id),
        };
        let mut request = self.leader_link.request(id, message);
        announce::write(&self.member.config.listen_peer_urls, request.metadata_mut());
        let begun = Instant::now();
        let applied = applied.map_or(0, |mark| mark.index + 1);
        let probing = async {
            let Some(etcd) = self.member.etcd_member(id) else {
                return client.probe(request).await.map(|it| Some(it.into_inner()));
            };
            // etcd doesn't tell other members how far it has applied the log.
            let with_index = |it| pb::ProbeResponse {
                applied_index: applied,
                ..it
            };
            Ok(etcd.probe().await.map(with_index))
        };
        let answered = timeout(PROBE_TIMEOUT, probing).await;
        let answer = answered.iter().flatten().flatten().next();
        self.states.record(id, answer, begun.elapsed(), applied);
        if let Some(link) = self.links.lock().get_mut(&id) {
            link.lag
                .record(begun, applied, answer.map(|it| it.applied_index));
        }
        let active = answer.is_some();
        if let Some(answer) = answer {
            self.backup_duty.answered(id, answer.into());
            if let Some(state) = answer.state {
                self.mismatch.compare(self.member.node.reads(), state);
            }
        }
        if let Ok(Err(status)) = answered {
            self.note_error(id, &status.into());
        }
        self.count(id, active, begun);
    }

    /// Records the result of a probe that was started at `begun`.
    fn count(&self, id: u64, active: bool, begun: Instant) {
        let (local, remote) = (
            format!("{:x}", self.member.identity.member_id),
            format!("{id:x}"),
        );
        let peers = &self.member.metrics.peers;
        if active {
            let round_trip = peers.round_trip.with_label_values(&[remote.as_str()]);
            round_trip.observe(begun.elapsed().as_secs_f64());
        } else {
            peers
                .sent_failures
                .with_label_values(&[remote.as_str()])
                .inc();
        }
        if self.probes.record_probe(id, active, begun) {
            let losses = &peers.disconnected;
            losses.with_label_values(&[local.as_str(), &remote]).inc();
            tracing::warn!(
                "peer-id" = remote,
                "peer became inactive (message send to peer failed)"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_probe_resets_active_time() {
        let probes = Probes::default();
        let record_probe = |active| probes.record_probe(2, active, Instant::now());
        assert!(!record_probe(false), "the member was never active");
        assert!(!record_probe(true));
        assert!(probes.is_active_for(2, Duration::ZERO));
        assert!(!probes.is_active_for(2, Duration::from_secs(60)));
        let since = probes.since.lock()[&2];
        assert!(!record_probe(true));
        assert_eq!(probes.since.lock()[&2], since);
        assert!(record_probe(false) && !record_probe(false));
        assert!(!probes.is_active_for(2, Duration::ZERO));
        assert_eq!(probes.active(), [(2, false)]);
    }

    #[test]
    fn incoming_call_overrides_failure_of_an_earlier_probe() {
        let probes = Probes::default();
        let before = Instant::now();
        while Instant::now() == before {}
        probes.set_active(2);
        let since = probes.since.lock()[&2];
        assert!(!probes.record_probe(2, false, before) && !probes.record_probe(2, true, before));
        assert_eq!(probes.since.lock()[&2], since);
        assert!(probes.record_probe(2, false, Instant::now()));
    }
}
