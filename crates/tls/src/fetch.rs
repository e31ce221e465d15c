//! One HTTP/1 request on a connection that a dialer has opened.

use http_body_util::{BodyExt as _, Limited};
use hyper::{Response, client::conn::http1, http::request::Builder};
use hyper_util::rt::TokioIo;
use std::{error::Error, io};
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends a request without a body. Fails if the response's body exceeds `bytes_max`.
pub async fn fetch(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Builder,
    bytes_max: usize,
) -> io::Result<Response<String>> {
    let exchange = async {
        let request = request.body(String::new())?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
        // The task ends when the sender and the body are dropped.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        Ok::<_, Box<dyn Error + Send + Sync>>(Response::from_parts(head, text))
    };
    exchange.await.map_err(io::Error::other)
}
