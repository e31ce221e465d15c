//! One HTTP/2 connection to a peer port. Unlike tonic's channel, it shows whether it is open, and
//! can be closed while calls are in progress.

use crate::{
    peer::{client::dial::Connection, wire::caller::Caller},
    types::DATA_SILENCE,
};
use futures_util::future::BoxFuture;
use hyper::{
    Request, Response, Uri,
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
    http::uri::{Authority, Scheme},
    rt::Executor,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::sync::Arc;
use sternpost_proto::internal::{MembersRequest, peer_client::PeerClient};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::{Status, body::Body};

/// The flow control window of a stream, in bytes.
pub(in crate::peer) const STREAM_WINDOW: u32 = 4 << 20;
/// The flow control window of a connection, in bytes. The streams' windows limit the memory. This one
/// is large because h2 derives its budget for small frames from it.
pub(in crate::peer) const CONNECTION_WINDOW: u32 = 1 << 30;

/// A handle of the connection, which ends with its last handle and its last call.
#[derive(Clone)]
pub(super) struct Http2 {
    sender: SendRequest<Body>,
    tasks: ConnectionTasks,
    /// Ends with the last handle, so that its call doesn't keep the connection open.
    _watcher: Option<Arc<AbortOnDropHandle<()>>>,
    /// Whether one of the member's URLs led to the server.
    pub(super) is_listed: bool,
}

/// Runs hyper's tasks until the token is cancelled.
#[derive(Clone, Default)]
struct ConnectionTasks(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for ConnectionTasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

impl Http2 {
    /// Starts HTTP/2 on the runtime of the caller.
    pub(super) async fn start(
        socket: Box<dyn Connection>,
        is_listed: bool,
    ) -> Result<Self, Status> {
        let tasks = ConnectionTasks::default();
        let mut builder = Builder::new(tasks.clone());
        builder
            .timer(TokioTimer::new())
            // Pings keep firewalls and proxies from forgetting an idle connection.
            .keep_alive_interval(DATA_SILENCE / 30)
            .keep_alive_timeout(DATA_SILENCE)
            .keep_alive_while_idle(true)
            // h2 counts late responses to cancelled calls over the lifetime of the connection: as
            // resets if it has forgotten the stream, and otherwise against its budget for small frames.
            .max_local_error_reset_streams(None)
            .max_concurrent_reset_streams(0)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let handshake: BoxFuture<'_, _> = Box::pin(builder.handshake(TokioIo::new(socket)));
        let (sender, connection) = handshake.await.map_err(status)?;
        tasks.execute(connection);
        Ok(Self {
            sender,
            tasks,
            is_listed,
            _watcher: None,
        })
    }

    /// Runs a task for as long as the connection has a handle other than the task's own.
    pub(super) fn watched<F>(self, watch: impl FnOnce(Self) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let task = AbortOnDropHandle::new(tokio::spawn(watch(self.clone())));
        Self {
            _watcher: Some(Arc::new(task)),
            ..self
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Closes the connection, and fails its calls.
    pub(super) fn close(self) {
        self.tasks.0.cancel();
    }

    /// Succeeds if the server is the member `caller.to` of the caller's cluster. Returns when its
    /// process began.
    pub(super) fn identify(&self, caller: Caller) -> BoxFuture<'static, Result<u64, Status>> {
        let connection = self.clone();
        let mut client = PeerClient::new(tower::service_fn(move |it| connection.clone().send(it)));
        let mut request = tonic::Request::new(MembersRequest::default());
        caller.write(request.metadata_mut());
        Box::pin(async move { Ok(client.members(request).await?.get_ref().started_unix_nanos) })
    }

    pub(super) async fn send(
        mut self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Status> {
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        uri.scheme = Some(Scheme::HTTP);
        // This host name is a placeholder, and is never resolved.
        uri.authority = Some(Authority::from_static("member.sternpost"));
        *request.uri_mut() = Uri::from_parts(uri).expect("a gRPC request has a path");
        self.sender.send_request(request).await.map_err(status)
    }
}

fn status(error: hyper::Error) -> Status {
    Status::from_error(error.into())
}
