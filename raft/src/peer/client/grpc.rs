//! The client side of the peer port over gRPC, with one HTTP/2 connection for each member and
//! purpose.

use super::{
    dial::{Dial, PlainTcp, UrlChoice},
    link::{CONNECTION_WINDOW, Links, MemberConnection, STREAM_WINDOW},
};
use crate::{
    guard::Guard,
    peer::{
        transport::{
            Call, Incoming, MESSAGE_BYTES_MAX, PeerChannel, PeerError, Presence, Purpose, Route,
            Transport,
        },
        wire::{
            caller::{Caller, write_history},
            errors::incoming,
            repeated::Repeated,
        },
    },
    types::Timing,
};
use futures_util::{Stream, future::BoxFuture, stream::BoxStream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};
use sternpost_proto::internal::{self as pb, peer_client::PeerClient};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Endpoint},
};

/// The first bytes that an HTTP/2 client sends.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Connects to members over gRPC. Cheap to clone.
#[derive(Clone)]
pub struct GrpcTransport {
    dial: Arc<dyn Dial>,
    timeout: Duration,
    links: Links,
    guard: Arc<Mutex<Weak<Guard>>>,
}

impl GrpcTransport {
    /// Uses plain TCP.
    pub fn plain(election_timeout: Duration) -> Self {
        Self::new(Arc::new(PlainTcp), election_timeout)
    }

    /// Uses the connections that `dial` makes. A member passes its election timeout.
    pub fn new(dial: Arc<dyn Dial>, timeout: Duration) -> Self {
        let links = Links::default();
        Self {
            dial,
            timeout,
            links,
            guard: Arc::default(),
        }
    }

    /// Returns a transport that makes its connections in the same way, but has another timeout.
    pub fn with_idle_timeout(&self, timeout: Duration) -> Self {
        Self::new(self.dial.clone(), timeout)
    }

    /// Wraps a message in a request that names the caller and its current history.
    pub fn request<T>(&self, caller: Caller, message: T) -> Request<T> {
        self.request_with_terms(caller, message, usize::MAX)
    }

    /// Like [`Self::request`], for frequent calls to the leader. A leader knows all terms of its
    /// followers, so the last applied one is enough.
    pub fn request_to_leader<T>(&self, caller: Caller, message: T) -> Request<T> {
        self.request_with_terms(caller, message, 1)
    }

    fn request_with_terms<T>(
        &self,
        mut caller: Caller,
        message: T,
        terms_max: usize,
    ) -> Request<T> {
        let guard = self.guard.lock().upgrade();
        let mut request = Request::new(message);
        if let Some(guard) = guard {
            caller.origin = guard.origin();
            let mut history = guard.history();
            let older = history.applied.len().saturating_sub(terms_max);
            history.applied.drain(..older);
            write_history(&history, request.metadata_mut());
        }
        caller.write(request.metadata_mut());
        request
    }

    /// The connection to a member that all calls with the route's purpose share. A new one runs on
    /// the runtime of the caller.
    pub fn member_connection(&self, route: Route) -> MemberConnection {
        self.links.get(route, &self.dial, Timing::new(self.timeout))
    }

    /// Records further addresses of the member `caller.to`, for the case that its URLs don't answer.
    pub fn note_addresses(&self, caller: Caller, addresses: Vec<SocketAddr>) {
        self.links.note_addresses(caller, addresses);
    }

    /// Replaces the error of a call to `url` if the server there responds in HTTP/1, as etcd does.
    /// The call itself may only have seen that the connection was closed.
    pub async fn explain(&self, url: &str, error: PeerError) -> PeerError {
        let mut first = [0; 5];
        let read = async {
            let mut connection = self.dial.dial(url).await?;
            connection.write_all(HTTP2_PREFACE).await?;
            connection.flush().await?;
            connection.read_exact(&mut first).await
        };
        if read.await.is_ok() && first == *b"HTTP/" {
            PeerError::ForeignServer
        } else {
            error
        }
    }

    /// Opens the connections.
    pub fn dial(&self) -> &dyn Dial {
        &*self.dial
    }

    /// A connection to any gRPC server that listens at `urls`. It runs on the runtime of the caller.
    /// If it receives nothing for the timeout, it is closed, and opened again when it is needed.
    pub fn connection(&self, urls: &[String]) -> Channel {
        let choice = Arc::new(UrlChoice::new(urls));
        // This host name is a placeholder and is never resolved: `dial` connects to the URLs.
        let endpoint = Endpoint::from_static("http://member.sternpost")
            .connect_timeout(self.timeout)
            .http2_keep_alive_interval(self.timeout / 2)
            .keep_alive_timeout(self.timeout / 2)
            .keep_alive_while_idle(true)
            // `link` has the reasons for the following settings.
            .http2_max_local_error_reset_streams(None)
            .http2_max_concurrent_reset_streams(0)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let dial = self.dial.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let (dial, choice) = (dial.clone(), choice.clone());
            async move { choice.dial(&*dial).await.map(TokioIo::new) }
        }))
    }
}

impl Transport for GrpcTransport {
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel> {
        let caller = route.caller;
        let client = PeerClient::new(self.member_connection(route))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Arc::new(GrpcChannel {
            transport: self.clone(),
            client,
            caller,
            heartbeats: Repeated::default(),
            read_indexes: Repeated::default(),
        })
    }

    fn probe(&self, caller: Caller) -> BoxFuture<'static, Presence> {
        Box::pin(self.links.probe(caller))
    }

    fn set_guard(&self, guard: Weak<Guard>) {
        *self.guard.lock() = guard;
    }

    fn keep(&self, caller: Caller, urls: &[String]) -> BoxFuture<'static, ()> {
        let connection = |purpose| {
            let urls = urls.to_vec();
            self.member_connection(Route {
                caller,
                urls,
                purpose,
            })
        };
        let others = [Purpose::Replication, Purpose::Proposals].map(connection);
        let control = connection(Purpose::Control);
        let (redial, keep) = (control.redial(), self.links.clone().keep(control, others));
        Box::pin(async move {
            tokio::join!(keep, redial);
        })
    }
}

/// A connection to one member.
struct GrpcChannel {
    transport: GrpcTransport,
    client: PeerClient<MemberConnection>,
    caller: Caller,
    heartbeats: Repeated<pb::AppendRequest, pb::AppendResponse>,
    read_indexes: Repeated<pb::ReadIndexRequest, pb::ReadIndexResponse>,
}

impl GrpcChannel {
    fn request<T>(&self, message: T) -> Request<T> {
        self.transport.request(self.caller, message)
    }
}

/// The messages of a request stream. This has to be a named type, because the compiler's type
/// inference fails if an anonymous stream type is passed to the generated client.
struct Requests<T>(BoxStream<'static, T>);

impl<T> Stream for Requests<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// Wraps a unary call.
fn unary<'a, T, F>(call: F) -> Call<'a, T>
where
    F: Future<Output = Result<Response<T>, Status>> + Send + 'a,
{
    Box::pin(async move {
        let answer = call.await.map_err(PeerError::from)?;
        Ok(answer.into_inner())
    })
}

/// Wraps a call that returns a stream of responses.
fn streaming<'a, T, F>(call: F) -> Call<'a, Incoming<'static, T>>
where
    T: Send + 'static,
    F: Future<Output = Result<Response<Streaming<T>>, Status>> + Send + 'a,
{
    Box::pin(async move {
        let answers = call.await.map_err(PeerError::from)?;
        Ok(incoming(answers.into_inner()))
    })
}

impl PeerChannel for GrpcChannel {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        let mut client = self.client.clone();
        let request = self.request(Requests(requests));
        streaming(async move { client.append(request).await })
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        Box::pin(self.heartbeats.call(request, move |requests| {
            let (mut client, request) = (self.client.clone(), self.request(requests));
            streaming(async move { client.append_one(request).await })
        }))
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.vote(request).await })
    }

    fn leader_gone(&self, request: pb::LeaderGoneRequest) -> Call<'_, pb::LeaderGoneResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.leader_gone(request).await })
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.transfer_leader(request).await })
    }

    fn reach(&self, request: pb::ReachRequest) -> Call<'_, pb::ReachResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.reach(request).await })
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        let mut client = self.client.clone();
        let request = self.request(Requests(upload));
        streaming(async move { client.snapshot(request).await })
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        let mut client = self.client.clone();
        let request = self.request(Requests(proposals));
        streaming(async move { client.propose(request).await })
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        Box::pin(self.read_indexes.call(request, move |requests| {
            let (mut client, request) = (self.client.clone(), self.request(requests));
            streaming(async move { client.read_index(request).await })
        }))
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.members(request).await })
    }
}
