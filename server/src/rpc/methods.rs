//! The method table: maps the path of a gRPC call to its handler and its policy.
//!
//! `api` registers its services here. A handler receives the bytes of the request message and the
//! [`Actor`], and returns the encoded response.

use super::{
    framed::{Framed, decode},
    policy::{MethodPolicy, method_policy},
    requests::Requests,
};
use crate::actor::Actor;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use prost::Message;
use std::{future::ready, sync::Arc};
use sternpost_metrics::{Method, Metrics};
use tonic::Status;

/// The response of a successful handler.
pub enum HandlerResponse {
    /// A single message.
    Single(Framed),
    /// A stream of messages, encoded as an HTTP body.
    Stream(Body),
}

/// Handler of a call with one request message.
type Unary =
    Arc<dyn Fn(Actor, Bytes) -> BoxFuture<'static, Result<HandlerResponse, Status>> + Send + Sync>;
/// Handler of a call with a stream of request messages.
pub type BidiStreamingHandler = Arc<dyn Fn(Actor, Requests) -> Body + Send + Sync>;

/// The handler of a method.
pub enum Handler {
    /// The client sends one message.
    Unary(Unary),
    /// The client sends a stream of messages.
    BidiStreaming(BidiStreamingHandler),
}

/// A row of the method table.
pub struct Entry {
    path: &'static str,
    /// Properties and metrics of the method.
    pub method: Arc<Method>,
    /// Which callers are allowed.
    pub policy: MethodPolicy,
    /// Its handler.
    pub handler: Handler,
}

/// The method table.
pub struct Methods {
    /// Metrics of all calls.
    pub metrics: Metrics,
    entries: Vec<Entry>,
}

impl Methods {
    /// An empty table. Methods added later are counted in `metrics`.
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            metrics: metrics.clone(),
            entries: Vec::new(),
        }
    }

    /// Adds a unary method.
    pub fn with<S, Q, A, F>(
        self,
        path: &'static str,
        service: &Arc<S>,
        call: impl Fn(Arc<S>, Actor, Q) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let service = service.clone();
        self.unary(path, move |actor, bytes| match decode(bytes) {
            Ok(request) => Box::pin(call(service.clone(), actor, request).map(encode_single)),
            Err(refusal) => Box::pin(ready(Err(refusal))),
        })
    }

    /// Adds a unary method that encodes its response itself.
    pub fn with_framed<S, Q, F>(
        self,
        path: &'static str,
        service: &Arc<S>,
        call: impl Fn(Arc<S>, Actor, Q) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        F: Future<Output = Result<Framed, Status>> + Send + 'static,
    {
        let service = service.clone();
        self.unary(path, move |actor, bytes| match decode(bytes) {
            Ok(request) => {
                Box::pin(call(service.clone(), actor, request).map_ok(HandlerResponse::Single))
            }
            Err(refusal) => Box::pin(ready(Err(refusal))),
        })
    }

    /// Adds a unary method that decodes its request and encodes its response itself.
    pub fn with_bytes<S, F>(
        self,
        path: &'static str,
        service: &Arc<S>,
        call: impl Fn(Arc<S>, Actor, Bytes) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Send + Sync + 'static,
        F: Future<Output = Result<Framed, Status>> + Send + 'static,
    {
        let service = service.clone();
        self.unary(path, move |actor, bytes| {
            Box::pin(call(service.clone(), actor, bytes).map_ok(HandlerResponse::Single))
        })
    }

    /// Adds a method with one request message and a stream of responses.
    pub fn with_stream<S, Q, F>(
        self,
        path: &'static str,
        service: &Arc<S>,
        call: impl Fn(Arc<S>, Actor, Q) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        F: Future<Output = Result<Body, Status>> + Send + 'static,
    {
        let service = service.clone();
        self.unary(path, move |actor, bytes| match decode(bytes) {
            Ok(request) => {
                Box::pin(call(service.clone(), actor, request).map_ok(HandlerResponse::Stream))
            }
            Err(refusal) => Box::pin(ready(Err(refusal))),
        })
    }

    /// Adds a method with a stream in each direction.
    pub fn with_bidi_stream(
        mut self,
        path: &'static str,
        handler: impl Fn(Actor, Requests) -> Body + Send + Sync + 'static,
    ) -> Self {
        self.add(path, Handler::BidiStreaming(Arc::new(handler)));
        self
    }

    fn unary(
        mut self,
        path: &'static str,
        call: impl Fn(Actor, Bytes) -> BoxFuture<'static, Result<HandlerResponse, Status>>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        self.add(path, Handler::Unary(Arc::new(call)));
        self
    }

    fn add(&mut self, path: &'static str, handler: Handler) {
        let method = self.metrics.grpc.method(path);
        let method = method.expect("the .proto files define the method").clone();
        self.entries.push(Entry {
            path,
            method,
            policy: method_policy(path),
            handler,
        });
    }

    /// Finds a method, or returns grpc-go's error. The search is linear, so frequent methods are
    /// added first.
    pub fn find(&self, path: &str) -> Result<&Entry, Status> {
        let found = self.entries.iter().find(|known| known.path == path);
        found.ok_or_else(|| self.unknown(path))
    }

    #[cold]
    fn unknown(&self, path: &str) -> Status {
        let name = path.strip_prefix('/').unwrap_or(path);
        Status::unimplemented(match name.rsplit_once('/') {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if self.metrics.grpc.has_service(service) => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
        })
    }

    /// The paths of all methods.
    #[cfg(test)]
    pub fn paths(&self) -> impl Iterator<Item = &'static str> {
        self.entries.iter().map(|known| known.path)
    }
}

fn encode_single(response: Result<impl Message, Status>) -> Result<HandlerResponse, Status> {
    Framed::of(&response?).map(HandlerResponse::Single)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_method_errors_match_grpc_go() {
        let methods = Methods::new(&Metrics::default())
            .with_bidi_stream("/etcdserverpb.Watch/Watch", |_, _| Body::empty());
        let text = |path| {
            let refusal = methods.find(path).err();
            refusal.map(|status| status.message().to_owned())
        };
        assert_eq!(text("/etcdserverpb.Watch/Watch"), None);
        assert_eq!(
            text("/etcdserverpb.KV/Nope").unwrap(),
            "unknown method Nope for service etcdserverpb.KV"
        );
        assert_eq!(text("/a.B/C").unwrap(), "unknown service a.B");
        assert_eq!(text("/nope").unwrap(), "malformed method name: \"/nope\"");
    }
}
