//! The transport of a member in mixed mode. Each call goes to gRPC or to etcd's protocol, depending
//! on the server that the other member runs at that time.

use crate::{
    link::{
        Links,
        probe::{Kind, Stage},
    },
    outbound::EtcdChannel,
};
use futures_util::{future::BoxFuture, stream::BoxStream};
use std::sync::{Arc, Weak};
use sternpost_config::{Config, join_urls};
use sternpost_datadir::takeover::{ModeFile, StoredMode};
use sternpost_proto::internal as pb;
use sternpost_raft::peer::{
    Call, Caller, Dial, GrpcTransport, Guard, Incoming, NoTransport, PeerChannel, PeerError,
    Presence, Route, Transport,
};
use sternpost_storage::ReadHandle;
use tokio::sync::{Notify, watch};

/// Connects to etcd and Sternpost members.
pub struct Network {
    pub(crate) file: ModeFile,
    pub(crate) stage: watch::Sender<Stage>,
    pub(crate) links: Arc<Links>,
    grpc: GrpcTransport,
}

impl Network {
    /// Returns `None` if the cluster can't have etcd members. `dial` makes connections for HTTP/1.
    pub fn open(
        config: &Config,
        file: ModeFile,
        grpc: GrpcTransport,
        dial: Arc<dyn Dial>,
    ) -> anyhow::Result<Option<Arc<Self>>> {
        file.check_not_diverged()?;
        let stage = match file.read()? {
            None => return Ok(None),
            Some(mode) if config.force_new_cluster => {
                if mode == StoredMode::Mixed {
                    tracing::warn!(
                        "--force-new-cluster ends mixed mode: etcd members can no longer join"
                    );
                }
                return file.write(None).map(|()| None);
            }
            Some(StoredMode::Undecided) => Stage::Undecided,
            Some(StoredMode::Mixed) if config.sternpost_keep_mixed => Stage::Kept,
            Some(StoredMode::Mixed) => Stage::Mixed,
        };
        let links = Links {
            dial,
            own_urls: join_urls(&config.initial_advertise_peer_urls),
            all: Default::default(),
            added: Notify::new(),
            probed: Notify::new(),
        };
        Ok(Some(Arc::new(Self {
            file,
            stage: watch::Sender::new(stage),
            links: Arc::new(links),
            grpc,
        })))
    }
}

impl Transport for Network {
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel> {
        if !self.is_mixed() {
            return self.grpc.channel(route);
        }
        let Some(link) = self.links.ensure(route.caller, &route.urls) else {
            return Arc::new(NoTransport);
        };
        Arc::new(Channel {
            stage: self.stage.subscribe(),
            etcd: EtcdChannel(link),
            grpc: self.grpc.channel(route),
        })
    }

    /// etcd members keep their own streams, and would log each gRPC connection as an error.
    fn keep(&self, caller: Caller, urls: &[String]) -> BoxFuture<'static, ()> {
        let (keeping, mut stage) = (self.grpc.keep(caller, urls), self.stage.subscribe());
        let link = self.is_mixed().then(|| self.links.ensure(caller, urls));
        Box::pin(async move {
            if let Some(link) = link.flatten() {
                let mut status = link.status.subscribe();
                let has_switched =
                    |kind: &Kind| matches!(kind, Kind::Sternpost(it) if *it != Stage::Undecided);
                tokio::select! {
                    _ = status.wait_for(|it| has_switched(&it.kind)) => {}
                    _ = stage.wait_for(|it| *it == Stage::Native) => {}
                }
            }
            keeping.await;
        })
    }

    fn probe(&self, caller: Caller) -> BoxFuture<'static, Presence> {
        self.grpc.probe(caller)
    }

    fn set_guard(&self, guard: Weak<Guard>) {
        self.grpc.set_guard(guard);
    }

    fn is_mixed(&self) -> bool {
        *self.stage.borrow() != Stage::Native
    }
}

struct Channel {
    stage: watch::Receiver<Stage>,
    etcd: EtcdChannel,
    grpc: Arc<dyn PeerChannel>,
}

impl Channel {
    /// The channel for the next call. No raft message leaves before etcd is locked out, or is known
    /// to be gone.
    async fn pick(&self) -> Result<&dyn PeerChannel, PeerError> {
        let stopped = |_| PeerError::Unreachable("this member is stopping".into());
        let mut stage = self.stage.clone();
        let decided = stage.wait_for(|stage| *stage != Stage::Undecided);
        if *decided.await.map_err(stopped)? == Stage::Native {
            return Ok(&*self.grpc);
        }
        let mut status = self.etcd.0.status.subscribe();
        let status = status.wait_for(|status| status.is_probed).await;
        match &status.map_err(stopped)?.kind {
            Kind::Sternpost(_) => Ok(&*self.grpc),
            Kind::Etcd => Ok(&self.etcd),
            Kind::Refused(why) => Err(PeerError::Refused(why.clone())),
            Kind::Unknown => Err(PeerError::Unreachable("no connection".into())),
        }
    }
}

impl PeerChannel for Channel {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        Box::pin(async { self.pick().await?.append(requests).await })
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        Box::pin(async { self.pick().await?.append_one(request).await })
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        Box::pin(async move { self.pick().await?.vote(request).await })
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        Box::pin(async move { self.pick().await?.transfer_leader(request).await })
    }

    fn reach(&self, request: pb::ReachRequest) -> Call<'_, pb::ReachResponse> {
        Box::pin(async move { self.pick().await?.reach(request).await })
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        Box::pin(async { self.pick().await?.snapshot(upload).await })
    }

    fn export(&self, vote: pb::Vote, reads: &ReadHandle) -> Option<Call<'_, pb::Vote>> {
        let runs_etcd = self.etcd.0.runs_etcd();
        runs_etcd.then(|| self.etcd.export(vote, reads))?
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        Box::pin(async { self.pick().await?.propose(proposals).await })
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        Box::pin(async move { self.pick().await?.read_index(request).await })
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        Box::pin(async move { self.pick().await?.members(request).await })
    }
}
