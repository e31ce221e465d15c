//! The client side of the peer port over gRPC, with one HTTP/2 connection for each member and
//! purpose.

use super::{
    dial::{Dial, PlainTcp, UrlChoice, WorkingUrls},
    errors::incoming,
    redial::MemberConnection,
    repeated::{Repeated, repeats},
    transport::{Call, Incoming, MESSAGE_BYTES_MAX, PeerChannel, PeerError, Route, Transport},
};
use futures_util::{Stream, stream::BoxStream};
use hyper_util::rt::TokioIo;
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use sternpost_proto::internal::{self as pb, peer_client::PeerClient};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Endpoint},
};

/// The flow control window of a stream, in bytes.
const STREAM_WINDOW: u32 = 4 << 20;
/// The flow control window of a connection, in bytes. The streams' windows limit the memory. This one
/// is large because h2 derives its budget for small frames from it.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// The first bytes that an HTTP/2 client sends.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Connects to members over gRPC. Cheap to clone.
#[derive(Clone)]
pub struct GrpcTransport {
    dial: Arc<dyn Dial>,
    silence_max: Duration,
    working_urls: WorkingUrls,
}

impl GrpcTransport {
    /// Uses plain TCP. A connection that receives nothing for about an election timeout is closed,
    /// and opened again when it is needed.
    pub fn plain(election_timeout: Duration) -> Self {
        Self::new(Arc::new(PlainTcp), election_timeout)
    }

    /// Uses the connections that `dial` makes.
    pub fn new(dial: Arc<dyn Dial>, election_timeout: Duration) -> Self {
        Self {
            dial,
            silence_max: election_timeout,
            working_urls: WorkingUrls::default(),
        }
    }

    /// Returns a copy of this transport that closes a connection after `silence_max` without
    /// incoming data.
    pub fn with_idle_timeout(&self, silence_max: Duration) -> Self {
        Self {
            silence_max,
            ..self.clone()
        }
    }
}

impl GrpcTransport {
    /// A connection to the server that listens at `urls`, for any gRPC service. It runs on the
    /// runtime of the caller.
    pub fn connection(&self, urls: &[String]) -> Channel {
        self.connect(self.working_urls.choice(urls))
    }

    /// Like [`Self::connection`], for one particular member: the connection is replaced if the
    /// server at its end refuses a call.
    pub fn member_connection(&self, urls: &[String]) -> MemberConnection {
        let (transport, choice) = (self.clone(), self.working_urls.choice(urls));
        MemberConnection::new(move || transport.connect(choice.clone()))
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
        match read.await.is_ok() && first == *b"HTTP/" {
            true => PeerError::ForeignServer,
            false => error,
        }
    }

    fn connect(&self, choice: Arc<UrlChoice>) -> Channel {
        // This host name is a placeholder and is never resolved: `dial` connects to the URLs.
        let endpoint = Endpoint::from_static("http://member.sternpost")
            .connect_timeout(self.silence_max)
            .http2_keep_alive_interval(self.silence_max / 2)
            .keep_alive_timeout(self.silence_max / 2)
            .keep_alive_while_idle(true)
            // h2 counts late responses to cancelled calls over the lifetime of the connection: as
            // resets if it has forgotten the stream, and otherwise against its budget for small frames.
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
        let client = PeerClient::new(self.member_connection(&route.urls))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Arc::new(GrpcChannel {
            client,
            route,
            heartbeats: Repeated::default(),
            read_indexes: Repeated::default(),
        })
    }
}

/// A connection to one member.
struct GrpcChannel {
    client: PeerClient<MemberConnection>,
    route: Route,
    heartbeats: Repeated<pb::AppendRequest, pb::AppendResponse>,
    read_indexes: Repeated<pb::ReadIndexRequest, pb::ReadIndexResponse>,
}

impl GrpcChannel {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.route.caller.write(request.metadata_mut());
        request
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

/// The answers of a call, and whether it accepts further requests.
fn repeatable<T: Send + 'static>(
    response: Result<Response<Streaming<T>>, Status>,
) -> Result<(Incoming<'static, T>, bool), PeerError> {
    let response = response?;
    let repeats = repeats(&response);
    Ok((incoming(response.into_inner()), repeats))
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
            async move { repeatable(client.append_one(request).await) }
        }))
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.vote(request).await })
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
            async move { repeatable(client.read_index(request).await) }
        }))
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        let mut client = self.client.clone();
        let request = self.request(request);
        unary(async move { client.members(request).await })
    }
}
