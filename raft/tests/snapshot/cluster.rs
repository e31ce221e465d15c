//! Real members over loopback. The tests can observe and interrupt their snapshot transfers.

use crate::nodes;
use futures_util::{StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use sternpost_proto::internal::{self as pb, Node, snapshot_upload::Part};
use sternpost_raft::{
    Bootstrap, Identity, NodeOptions, RaftNode,
    peer::{Call, GrpcTransport, Incoming, PeerChannel, Route, Transport},
};
use sternpost_storage::StorageOptions;
use tokio::{net::TcpSocket, sync::oneshot};
use tonic::transport::server::TcpIncoming;

/// The names in a directory, sorted.
pub fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

pub const CLUSTER: u64 = 7;

/// One snapshot transfer, as observed on the wire.
#[derive(Clone, Debug, Default)]
pub struct Transfer {
    /// The files that the sender offered at the start of the transfer.
    pub files: Vec<pb::SnapshotFile>,
    pub last: u64,
    /// The number of bytes of file content that were sent.
    pub sent: u64,
    /// The transfer was completed.
    pub ended: bool,
}

impl Transfer {
    pub fn total(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }
}

/// Observes and manipulates the transfers.
#[derive(Default)]
pub struct Wire {
    transfers: Mutex<Vec<Transfer>>,
    /// Transfers are interrupted after this many bytes. 0 disables the interruption.
    pub cut_after: AtomicU64,
    /// Transfers wait while this is set.
    pub holds: AtomicBool,
    /// The delay of each request of an append stream to member 3, in milliseconds.
    pub append_delay_ms: AtomicU64,
}

impl Wire {
    /// The transfers that have begun. Attempts to reach a stopped member don't count.
    pub fn transfers(&self) -> Vec<Transfer> {
        let transfers = self.transfers.lock();
        let begun = transfers
            .iter()
            .filter(|transfer| !transfer.files.is_empty());
        begun.cloned().collect()
    }

    /// Records one message of a transfer. Returns false if the transfer is interrupted here.
    fn passes(&self, transfer: usize, upload: &pb::SnapshotUpload) -> bool {
        let mut transfers = self.transfers.lock();
        let transfer = &mut transfers[transfer];
        match &upload.part {
            Some(Part::Offer(offer)) => {
                transfer.files = offer.files.clone();
                transfer.last = offer.last.unwrap().index;
            }
            Some(Part::Chunk(chunk)) => transfer.sent += chunk.data.len() as u64,
            Some(Part::End(_)) => transfer.ended = true,
            None => {}
        }
        let cut_after = self.cut_after.load(Ordering::Acquire);
        if cut_after > 0 && transfer.sent > cut_after {
            self.cut_after.store(0, Ordering::Release);
            return false;
        }
        true
    }
}

/// The real transport, observed and manipulated by `wire`.
struct Watched {
    wire: Arc<Wire>,
    transport: GrpcTransport,
}

impl Transport for Watched {
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel> {
        Arc::new(WatchedChannel {
            to: route.caller.to,
            wire: self.wire.clone(),
            channel: self.transport.channel(route),
        })
    }
}

struct WatchedChannel {
    to: u64,
    wire: Arc<Wire>,
    channel: Arc<dyn PeerChannel>,
}

impl PeerChannel for WatchedChannel {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        let (wire, is_slow) = (self.wire.clone(), self.to == 3);
        let requests = requests.then(move |request| {
            let millis = wire.append_delay_ms.load(Ordering::Acquire);
            async move {
                if is_slow && millis > 0 {
                    tokio::time::sleep(Duration::from_millis(millis)).await;
                }
                request
            }
        });
        self.channel.append(requests.boxed())
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        self.channel.append_one(request)
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        self.channel.vote(request)
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        self.channel.transfer_leader(request)
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        let wire = self.wire.clone();
        let number = {
            let mut transfers = wire.transfers.lock();
            transfers.push(Transfer::default());
            transfers.len() - 1
        };
        let upload = upload.take_while(move |part| {
            let (wire, passes) = (wire.clone(), wire.passes(number, part));
            async move {
                while wire.holds.load(Ordering::Acquire) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                passes
            }
        });
        self.channel.snapshot(upload.boxed())
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        self.channel.propose(proposals)
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        self.channel.read_index(request)
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        self.channel.members(request)
    }
}

/// A running member.
struct Running {
    node: RaftNode,
    stop: oneshot::Sender<()>,
    served: oneshot::Receiver<()>,
}

/// A cluster whose member IDs start at 1.
pub struct Cluster {
    dir: PathBuf,
    /// Bound sockets that don't listen. They keep other tests from taking the members' ports.
    ports: Vec<TcpSocket>,
    running: Vec<Option<Running>>,
    pub wire: Arc<Wire>,
    /// The number of entries between two flushes.
    pub snapshot_entries: u64,
}

impl Cluster {
    /// Starts `size` members under `dir`.
    pub fn start(dir: &Path, size: usize) -> Self {
        let mut cluster = Self::new(dir, size);
        for id in 1..=size as u64 {
            cluster.open(id);
        }
        cluster
    }

    /// Prepares `size` members without starting them.
    pub fn new(dir: &Path, size: usize) -> Self {
        let reserve = |_| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket
        };
        Self {
            dir: dir.to_path_buf(),
            ports: (0..size).map(reserve).collect(),
            running: (0..size).map(|_| None).collect(),
            wire: Arc::default(),
            snapshot_entries: 200,
        }
    }

    pub fn dir_of(&self, id: u64) -> PathBuf {
        self.dir.join(id.to_string())
    }

    pub fn node(&self, id: u64) -> &RaftNode {
        &self.running[id as usize - 1].as_ref().unwrap().node
    }

    fn members(&self) -> Vec<Node> {
        let member = |(number, port): (usize, &TcpSocket)| Node {
            peer_urls: vec![format!("http://{}", port.local_addr().unwrap())],
            ..nodes::member(number as u64 + 1)
        };
        self.ports.iter().enumerate().map(member).collect()
    }

    pub fn options(&self, id: u64) -> NodeOptions {
        let dir = self.dir_of(id);
        let options = nodes::options(&dir);
        NodeOptions {
            storage: StorageOptions {
                block_cache_bytes: 8 << 20,
                write_buffer_bytes: 1 << 20,
                ..StorageOptions::at(dir.join("state"))
            },
            bootstrap: Bootstrap::New {
                identity: Identity {
                    member_id: id,
                    cluster_id: CLUSTER,
                },
                members: self.members(),
            },
            snapshot_entries: self.snapshot_entries,
            catchup_entries: 50,
            transport: Arc::new(Watched {
                wire: self.wire.clone(),
                // The tests count transfers, so a late ping on a busy machine must not end one.
                transport: GrpcTransport::plain(30 * options.election_timeout),
            }),
            ..options
        }
    }

    /// Starts or restarts a member.
    pub fn open(&mut self, id: u64) {
        let node = RaftNode::open(self.options(id)).unwrap();
        let address = self.ports[id as usize - 1].local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let (ended, served) = oneshot::channel();
        let service = node.peer_service();
        node.peer_runtime().spawn(async move {
            let incoming = TcpIncoming::bind(address).unwrap().with_nodelay(Some(true));
            let server = tonic::transport::Server::builder()
                .initial_stream_window_size(4 << 20)
                .initial_connection_window_size(8 << 20)
                .add_routes(service);
            tokio::select! {
                served = server.serve_with_incoming(incoming) => served.unwrap(),
                _ = stopped => {}
            }
            let _ = ended.send(());
        });
        self.running[id as usize - 1] = Some(Running { node, stop, served });
    }

    /// Stops a member.
    pub async fn stop(&mut self, id: u64) {
        let running = self.running[id as usize - 1].take().unwrap();
        let _ = running.stop.send(());
        let _ = running.served.await;
        running.node.shutdown().await;
    }

    /// Stops all running members.
    pub async fn stop_all(mut self) {
        for id in 1..=self.running.len() as u64 {
            if self.running[id as usize - 1].is_some() {
                self.stop(id).await;
            }
        }
    }

    /// Waits until one of the running members leads.
    pub async fn leader(&self) -> u64 {
        loop {
            let leads = |running: &&Running| running.node.leadership().borrow().leads;
            if let Some(leader) = self.running.iter().flatten().find(leads) {
                return leader.node.identity().member_id;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Makes `id` the leader.
    pub async fn lead(&self, id: u64) {
        loop {
            let leader = self.leader().await;
            if leader == id {
                return;
            }
            let _ = self.node(leader).transfer_leader(id).await;
        }
    }

    /// Waits until `id` has applied everything that `other` has applied, and compares their states.
    pub async fn caught_up(&self, id: u64, other: u64) {
        let (behind, ahead) = (self.node(id), self.node(other));
        let target = ahead.reads().view().applied();
        while behind.reads().view().applied() < target {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let (behind, ahead) = (behind.reads().view(), ahead.reads().view());
        if behind.applied() == ahead.applied() {
            assert_eq!(behind.state_digest(), ahead.state_digest());
            assert_eq!(behind.keys_total(), ahead.keys_total());
        }
    }
}
