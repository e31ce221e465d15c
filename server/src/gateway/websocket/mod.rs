//! WebSocket access to the gateway, for browsers. Each message from the client contains one request
//! as JSON. Each line of the response is sent as one message.

use super::{
    translator::{CHUNK_BYTES, Translator},
    values::json_bytes_max,
};
use crate::{
    actor::Connection,
    error::ApiError,
    memory::{MemoryReservation, SMALL_MESSAGE_BYTES, Use},
};
use axum::body::Body;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri,
    header::{
        AUTHORIZATION, CONNECTION, CONTENT_TYPE, COOKIE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
        SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE, X_CONTENT_TYPE_OPTIONS,
    },
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{convert::Infallible, io, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    sync::{
        Notify,
        mpsc::{self, Receiver, Sender},
    },
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message, Utf8Bytes,
        handshake::derive_accept_key,
        protocol::{
            CloseFrame, Role, WebSocketConfig,
            frame::{
                Frame,
                coding::{CloseCode, Data, OpCode},
            },
        },
    },
};
use tokio_util::io::InspectReader;

/// The protocol version of RFC 6455.
const VERSION: HeaderValue = HeaderValue::from_static("13");
/// Browsers can't set headers for a WebSocket, so they send the token in the subprotocol list,
/// right after this entry.
const BEARER: &str = "Bearer";
/// Size of each WebSocket's buffers. It is small, because most WebSockets carry short events.
const BUFFER_BYTES: usize = 8 << 10;
/// Header size of a client's ping or pong frame, including the mask.
const CONTROL_HEADER_BYTES: usize = 6;

/// Whether a request asks for an upgrade to WebSocket.
pub fn is_upgrade_request(headers: &HeaderMap) -> bool {
    let has = |name, wanted: &str| {
        let values = headers.get_all(name).iter();
        let mut tokens = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
        tokens.any(|token| token.trim().eq_ignore_ascii_case(wanted))
    };
    has(CONNECTION, "upgrade") && has(UPGRADE, "websocket")
}

/// Accepts the upgrade. A task on the connection's thread then serves the WebSocket.
pub fn open(
    translator: &Arc<Translator>,
    mut request: Request<Body>,
    connection: &Connection,
) -> Response<Body> {
    let accept = match accept(&request) {
        Ok(accept) => accept,
        Err(status) => return refused(status),
    };
    let upgraded = hyper::upgrade::on(&mut request);
    let protocol = request.headers().get(SEC_WEBSOCKET_PROTOCOL);
    let is_bearer = protocol.is_some_and(|value| value.as_bytes().starts_with(BEARER.as_bytes()));
    let call = WebSocketCall {
        translator: translator.clone(),
        connection: connection.clone(),
        uri: request.uri().clone(),
        headers: headers(request.headers()),
    };
    tokio::spawn(async move {
        let served = match upgraded.await {
            Ok(upgraded) => call.serve(TokioIo::new(upgraded)).await,
            Err(error) => Err(io::Error::other(error).into()),
        };
        if let Err(error) = served {
            tracing::debug!(%error, "websocket: connection failed");
        }
    });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if is_bearer {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    response
}

/// Validates the upgrade request and returns the value of `Sec-WebSocket-Accept`.
fn accept(request: &Request<Body>) -> Result<HeaderValue, StatusCode> {
    if request.method() != Method::GET {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    }
    let headers = request.headers();
    let key = headers.get(SEC_WEBSOCKET_KEY);
    let key = key.filter(|_| headers.get(SEC_WEBSOCKET_VERSION) == Some(&VERSION));
    let key = key.ok_or(StatusCode::BAD_REQUEST)?;
    if !BASE64_STANDARD.decode(key).is_ok_and(|key| key.len() == 16) {
        return Err(StatusCode::BAD_REQUEST);
    }
    let accept = HeaderValue::try_from(derive_accept_key(key.as_bytes()));
    Ok(accept.expect("base64 is a header value"))
}

fn refused(status: StatusCode) -> Response<Body> {
    let text = format!("{}\n", status.canonical_reason().unwrap_or_default());
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(SEC_WEBSOCKET_VERSION, VERSION);
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Builds the headers of the call. The token comes from a cookie or from the list of subprotocols.
fn headers(client_headers: &HeaderMap) -> HeaderMap {
    let text = |value: &HeaderValue| value.to_str().unwrap_or_default().to_owned();
    let protocol = client_headers.get(SEC_WEBSOCKET_PROTOCOL).map(text);
    let protocol = protocol
        .as_deref()
        .and_then(|list| list.split_once("Bearer,"));
    let cookies: Vec<String> = client_headers.get_all(COOKIE).iter().map(text).collect();
    let mut cookies = cookies.iter().flat_map(|cookies| cookies.split(';'));
    let cookie = cookies.find_map(|cookie| cookie.trim().strip_prefix("token="));
    let token = cookie.or(protocol.map(|(_, token)| token.trim_matches(' ')));
    let token = token.and_then(|token| HeaderValue::try_from(format!("{BEARER} {token}")).ok());
    HeaderMap::from_iter(token.map(|token| (AUTHORIZATION, token)))
}

/// A call over a WebSocket.
struct WebSocketCall {
    translator: Arc<Translator>,
    connection: Connection,
    uri: Uri,
    headers: HeaderMap,
}

impl WebSocketCall {
    /// Executes the call until it ends or the client closes the WebSocket.
    async fn serve<S>(self, mut socket: S) -> Result<(), Error>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        // Flush first: the HTTP response to the upgrade request may still be buffered.
        socket.flush().await?;
        let charges = [Use::Request, Use::Pinned].map(|it| self.connection.account.charge(it, 0));
        let unfinished = MessageMemory(Mutex::new(charges));
        let refused = Notify::new();
        let socket = InspectReader::new(socket, |bytes: &[u8]| {
            if !unfinished.add(bytes.len()) {
                refused.notify_one();
            }
        });
        let bytes_max = Some(json_bytes_max(self.translator.calls.receive_max));
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .write_buffer_size(BUFFER_BYTES)
            .max_frame_size(bytes_max)
            .max_message_size(bytes_max);
        let socket = WebSocketStream::from_raw_socket(socket, Role::Server, Some(config)).await;
        let (mut to, mut from) = socket.split();
        let (sender, requests) = mpsc::channel(1);
        tokio::select! {
            () = refused.notified() => {
                let reason = Utf8Bytes::from_static(ApiError::RequestTooManyRequests.text());
                to.send(Message::Close(Some(CloseFrame { code: CloseCode::Again, reason }))).await?;
            }
            received = receive(&mut from, sender, &unfinished) => received?,
            sent = self.send_responses(&mut to, requests) => {
                sent?;
                let (code, reason) = (CloseCode::Normal, Utf8Bytes::default());
                to.send(Message::Close(Some(CloseFrame { code, reason }))).await?;
            }
        }
        let socket = to.reunite(from).expect("both are halves of this WebSocket");
        Ok(socket.into_inner().shutdown().await?)
    }

    /// Executes the call and sends each line of its response as one WebSocket message, regardless
    /// of how the response body is split into chunks.
    async fn send_responses<W>(&self, to: &mut W, requests: Receiver<Bytes>) -> Result<(), Error>
    where
        W: Sink<Message, Error = Error> + Unpin,
    {
        let requests = ReceiverStream::new(requests).map(Ok::<_, Infallible>);
        let mut request = Request::new(Body::from_stream(requests));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        let response = self.translator.answer(request, &self.connection).await;
        let mut parts = response.into_body().into_data_stream();
        let mut next = Data::Text;
        while let Some(part) = parts.next().await {
            let part = part.map_err(io::Error::other)?;
            for piece in pieces(&part) {
                let line = piece.strip_suffix(b"\n");
                let payload = part.slice_ref(line.unwrap_or(piece));
                to.feed(frame(next, payload, line.is_some())).await?;
                next = line.map_or(Data::Continue, |_| Data::Text);
            }
            to.flush().await?;
        }
        if next == Data::Continue {
            // The last line has no newline.
            to.send(frame(next, Bytes::new(), true)).await?;
        }
        Ok(())
    }
}

/// Splits at the ends of lines, and within long ones, because the WebSocket library copies each
/// frame into a buffer that never shrinks.
fn pieces(part: &[u8]) -> Vec<&[u8]> {
    let lines = part.split_inclusive(|byte| *byte == b'\n');
    lines.flat_map(|line| line.chunks(CHUNK_BYTES)).collect()
}

fn frame(kind: Data, payload: Bytes, is_last: bool) -> Message {
    Message::Frame(Frame::message(payload, OpCode::Data(kind), is_last))
}

/// Passes the client's messages to the call until the client closes the WebSocket.
async fn receive<R>(
    from: &mut R,
    sender: Sender<Bytes>,
    unfinished: &MessageMemory,
) -> Result<(), Error>
where
    R: Stream<Item = Result<Message, Error>> + Unpin,
{
    while let Some(message) = from.next().await {
        let request = match message? {
            Message::Text(text) => text.into(),
            Message::Binary(bytes) => bytes,
            // The WebSocket library answers control frames during the following `next()` call.
            // After a ping, it sends the pong. After a close frame, it sends the close reply and
            // returns `None`.
            Message::Ping(payload) | Message::Pong(payload) => {
                unfinished.subtract(CONTROL_HEADER_BYTES + payload.len());
                continue;
            }
            Message::Close(_) | Message::Frame(_) => continue,
        };
        // Sending fails once the call accepts no more requests. Later requests are dropped.
        let _ = sender.send(request).await;
        let _ = sender.send(Bytes::from_static(b"\n")).await;
        unfinished.clear();
    }
    Ok(())
}

/// The memory held by the message being received. The WebSocket library buffers a message until it
/// is complete, so the bytes are counted where they are read from the socket.
struct MessageMemory(Mutex<[MemoryReservation; 2]>);

impl MessageMemory {
    /// Returns false if there is no memory for the message.
    fn add(&self, bytes: usize) -> bool {
        let mut charges = self.0.lock();
        charges.iter_mut().for_each(|it| it.set(it.bytes() + bytes));
        charges[0].bytes() <= SMALL_MESSAGE_BYTES || !charges[0].account.refuses(0)
    }

    fn subtract(&self, bytes: usize) {
        for charge in self.0.lock().iter_mut() {
            charge.set(charge.bytes().saturating_sub(bytes));
        }
    }

    fn clear(&self) {
        self.subtract(usize::MAX);
    }
}

#[cfg(test)]
mod tests;
