//! The JSON gateway: serves `/v3/*` like the grpc-gateway in front of etcd.
//!
//! Example, `POST /v3/kv/put` with `{"key":"Zm9v","value":"YmFy"}`:
//!
//! 1. `translator` finds the gRPC method of the path, `/etcdserverpb.KV/Put`, and encodes the
//!    JSON as a protobuf message.
//! 2. The message goes through the same RPC pipeline ([`crate::rpc`]) as a request from a gRPC
//!    client, without leaving this process.
//! 3. The response is printed as JSON: `{"header":{...}}`.
//!
//! The gateway has no code specific to any method or message. The conversion is derived from the
//! protobuf descriptors, and all checks are left to the pipeline and the handlers.

mod answers;
mod console;
mod errors;
#[cfg(test)]
pub mod fuzz;
mod headers;
mod stream;
mod translator;
mod values;
mod websocket;

pub use console::Console;

use crate::{actor::Connection, member::Member, rpc::RpcServer, services::Services};
use axum::body::Body;
use http::{Request, Response};
use std::sync::Arc;
use sternpost_proto::ROUTES;
use translator::Translator;

/// etcd's error for a gateway client that presents a certificate with a user name. Over gRPC, that
/// certificate would authenticate the user.
const NO_CERTIFICATE: &str = "CommonName of client sending a request against gateway will be \
    ignored and not used as expected";

/// Serves all paths below `/v3/`.
pub struct Gateway {
    translator: Arc<Translator>,
    member: Arc<Member>,
}

impl Gateway {
    /// Creates a gateway that sends its calls to `calls`.
    pub fn new(calls: Arc<RpcServer>, services: &Services) -> Self {
        Self {
            translator: Arc::new(Translator::new(calls, services, ROUTES)),
            member: services.member.clone(),
        }
    }

    /// Returns an error text if the request must be rejected because the client's certificate names
    /// a user. Such a client expects that user's permissions, but the gateway ignores certificates.
    pub fn rejection_reason(&self, path: &[u8], connection: &Connection) -> Option<&'static str> {
        let has_name = connection
            .certificate
            .as_deref()
            .is_some_and(|name| !name.is_empty());
        let is_refused = has_name
            && path.starts_with(b"/v3/")
            && self.member.config.client_cert_auth
            && self.member.node.reads().view().auth().is_enabled();
        is_refused.then_some(NO_CERTIFICATE)
    }

    /// Answers an HTTP request or opens a WebSocket.
    pub async fn answer(&self, request: Request<Body>, connection: &Connection) -> Response<Body> {
        if websocket::is_upgrade_request(request.headers()) {
            return websocket::open(&self.translator, request, connection);
        }
        self.translator.answer(request, connection).await
    }
}

#[cfg(test)]
mod tests;
