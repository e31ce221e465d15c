//! Calls a method in each way that etcd supports: gRPC, compressed gRPC and the JSON gateway.

use super::{Method, message};
use crate::http::{self, HttpResponse};
use crate::tls::credentials::Credentials;
use crate::wire::Wire;
use bytes::{Buf, BufMut, Bytes};
use prost::Message as _;
use serde_json::Value;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tonic::client::Grpc;
use tonic::codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status};

/// Time to wait for the first response. Even an accepted call may not respond in this time, for
/// example a `Lock` that is waiting. The result is then a timeout.
const LIMIT: Duration = Duration::from_secs(4);

/// How a method is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallVariant {
    /// gRPC without compression.
    Plain,
    /// gRPC with a gzip-compressed message.
    Gzip,
    /// JSON over HTTP.
    Gateway,
}

/// A caller with its connection and credentials.
#[derive(Clone)]
pub struct Caller {
    /// The name in reports.
    pub name: &'static str,
    /// `host:port` of the server.
    pub endpoint: String,
    /// TLS settings and certificate.
    pub credentials: Credentials,
    /// A connection with these credentials.
    pub wire: Wire,
    /// Key and value of the authentication metadata, if any.
    pub auth_header: Option<(&'static str, String)>,
}

impl Caller {
    /// Calls a method with a message in JSON. Returns `OK`, or the code and message of the error.
    /// Only the first response is considered.
    pub async fn call(&self, variant: CallVariant, method: &Method, text: &Value) -> String {
        let outcome = match variant {
            CallVariant::Plain => self.grpc(method, text, false).await,
            CallVariant::Gzip => self.grpc(method, text, true).await,
            CallVariant::Gateway => return self.gateway(method, text).await,
        };
        match outcome {
            Ok(answer) => format_response(method, &answer),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }

    async fn grpc(&self, method: &Method, text: &Value, gzip: bool) -> Result<Bytes, Status> {
        let message = message::encode(&method.request, text);
        let mut grpc = Grpc::new(self.wire.clone());
        if gzip {
            // Go's servers compress the response if the request was compressed.
            grpc = grpc
                .send_compressed(CompressionEncoding::Gzip)
                .accept_compressed(CompressionEncoding::Gzip);
        }
        let mut request = Request::new(tokio_stream::once(message));
        if let Some((key, value)) = &self.auth_header {
            let value =
                AsciiMetadataValue::try_from(value.as_str()).expect("the auth header is ASCII");
            request.metadata_mut().insert(*key, value);
        }
        let path = format!("/{}/{}", method.service, method.name);
        let path = PathAndQuery::try_from(path).expect("names make a path");
        let answer = async {
            grpc.ready()
                .await
                .map_err(|error| Status::unavailable(error.to_string()))?;
            let answers = grpc.streaming(request, path, Plain).await?;
            let answer = answers.into_inner().message().await?;
            answer.ok_or_else(|| Status::ok("the end"))
        };
        let late = Status::deadline_exceeded("nothing yet");
        tokio::time::timeout(LIMIT, answer)
            .await
            .unwrap_or(Err(late))
    }

    async fn gateway(&self, method: &Method, text: &Value) -> String {
        let Some(url_path) = method.gateway_path.clone() else {
            return "no page".to_owned();
        };
        let body = message::for_gateway(&method.request, text).to_string();
        // Every HTTP client sends this header, and etcd uses it to recognize calls from its
        // gateway. Without the header, etcd treats the common name in the gateway's own certificate
        // as the user name.
        let accept = ("Accept", "*/*");
        let caller = self.clone();
        let answer = tokio::task::spawn_blocking(move || {
            let authorization = caller.auth_header.as_ref();
            let authorization = authorization.map(|(_, value)| ("Authorization", value.as_str()));
            let headers: Vec<_> = std::iter::once(accept).chain(authorization).collect();
            let request = http::Request {
                host: &caller.endpoint,
                method: "POST",
                path: &url_path,
                headers: &headers,
                body: &body,
            };
            request.begin(caller.credentials.open(&caller.endpoint)?)
        });
        match answer.await.expect("a request does not panic") {
            Ok(answer) => format_gateway_response(&answer),
            Err(error) => error.kind().to_string(),
        }
    }
}

/// Formats a response that has the gRPC status OK. A rejected watch also has that status, because
/// the server gives the reason in a response message instead of returning an error.
fn format_response(method: &Method, answer: &Bytes) -> String {
    if method.name == "Watch" {
        let answer = pb::WatchResponse::decode(answer.clone()).expect("an answer to a watch");
        if answer.canceled {
            return format!("refused: {}", answer.cancel_reason);
        }
    }
    "OK".to_owned()
}

/// Formats a response of the gateway. The JSON is parsed, because the spaces in Go's output vary
/// from build to build.
fn format_gateway_response(answer: &HttpResponse) -> String {
    let body = match serde_json::from_str::<Value>(answer.body.trim()) {
        Ok(body) => body,
        // Only the first chunk of the body is read. For a large response, it is incomplete JSON.
        Err(_) if answer.status == 200 => Value::Null,
        Err(_) => return format!("{} {}", answer.status, answer.body.trim()),
    };
    let error = body.get("error").filter(|error| error.is_object());
    let error = error.unwrap_or(&body);
    let reason = &body["result"]["cancel_reason"];
    let texts = [&error["code"], &error["message"], reason].map(|part| match part {
        Value::Null => String::new(),
        part => format!(" {part}"),
    });
    format!("{}{}", answer.status, texts.concat())
}

/// A codec for messages that are already encoded.
pub struct Plain;

impl Codec for Plain {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
