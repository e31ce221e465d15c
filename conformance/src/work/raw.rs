//! A gRPC client that doesn't decode responses, so that it can discard large ones, or leave them
//! unread.

use crate::tls::credentials::Credentials;
use crate::wire::Wire;
use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use prost::Message;
use sternpost_proto::etcdserverpb as pb;
use tonic::body::Body;
use tonic::codegen::{Service, http};

/// A connection for gRPC calls whose responses are not decoded.
#[derive(Clone)]
pub struct RawGrpcClient {
    wire: Wire,
    endpoint: String,
}

impl RawGrpcClient {
    /// Connects to `host:port`.
    ///
    /// # Panics
    /// When the connection fails.
    pub async fn connect(endpoint: &str) -> Self {
        let plain = Credentials::default();
        let address = Wire::address(endpoint, &plain)
            .initial_connection_window_size(4 << 20)
            .initial_stream_window_size(2 << 20);
        let wire = Wire::connect(&address, &plain).await;
        Self {
            wire: wire.expect("the server listens"),
            endpoint: endpoint.to_owned(),
        }
    }

    /// Sends a range request and returns the response as soon as it starts. Flow control keeps the
    /// server from sending the rest until the caller reads it.
    ///
    /// # Errors
    /// With the server's error, or that of the connection.
    pub async fn begin(
        &mut self,
        request: &pb::RangeRequest,
    ) -> Result<http::Response<Body>, String> {
        self.send("Range", framed(request)).await
    }

    /// Like [`Self::begin`], with an encoded request for any method of KV.
    ///
    /// # Errors
    /// With the server's error, or that of the connection.
    pub async fn send(
        &mut self,
        method: &str,
        frame: Bytes,
    ) -> Result<http::Response<Body>, String> {
        let path = format!("http://{}/etcdserverpb.KV/{method}", self.endpoint);
        let request = http::Request::post(path)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Body::new(Full::new(frame)))
            .expect("all its parts are valid");
        std::future::poll_fn(|context| self.wire.poll_ready(context))
            .await
            .map_err(|error| error.to_string())?;
        let answer = self.wire.call(request).await;
        answer.map_err(|error| error.to_string())
    }

    /// Sends a range request and discards the response. Returns its size in bytes.
    ///
    /// # Errors
    /// With the server's error, or that of the connection.
    pub async fn range(&mut self, request: &pb::RangeRequest) -> Result<u64, String> {
        self.call("Range", framed(request)).await
    }

    /// Sends an encoded request for any method of KV and discards the response. Returns its size in
    /// bytes.
    ///
    /// # Errors
    /// With the server's error, or that of the connection.
    pub async fn call(&mut self, method: &str, frame: Bytes) -> Result<u64, String> {
        let answer = self.send(method, frame).await?;
        let mut status = grpc_status(answer.headers());
        let mut body = answer.into_body();
        let mut bytes = 0;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| error.to_string())?;
            if let Some(data) = frame.data_ref() {
                bytes += data.len() as u64;
            }
            if let Some(trailers) = frame.trailers_ref() {
                status = grpc_status(trailers);
            }
        }
        match status {
            Some(status) if status == "0" => Ok(bytes),
            other => Err(format!("{method} ended with status {other:?}")),
        }
    }
}

fn grpc_status(headers: &http::HeaderMap) -> Option<String> {
    let value = headers.get("grpc-status")?;
    Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
}

/// Encodes a message with the gRPC prefix, which marks it as uncompressed and gives its length.
///
/// # Panics
/// When the message is larger than 4 GiB.
#[must_use]
pub fn framed(message: &impl Message) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.encoded_len()).expect("requests are short"));
    message.encode(&mut frame).expect("the buffer grows");
    frame.freeze()
}
