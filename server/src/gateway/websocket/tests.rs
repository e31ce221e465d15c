//! Tests WebSockets with a real member, using tungstenite as the client.

use super::*;
use crate::{api::tests::TestServer, gateway::tests as gateway, memory::MemoryPool};
use std::error::Error as StdError;
use tokio::io::{AsyncReadExt as _, DuplexStream};

type Client = WebSocketStream<DuplexStream>;

/// Serves a WebSocket for a method and returns the client's end.
fn open(server: &TestServer, path: &'static str, connection: Connection) -> DuplexStream {
    let call = WebSocketCall {
        translator: gateway::gateway(&server.services).translator.clone(),
        connection,
        uri: Uri::from_static(path),
        headers: HeaderMap::new(),
    };
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(call.serve(far));
    near
}

async fn client(stream: DuplexStream) -> Client {
    WebSocketStream::from_raw_socket(stream, Role::Client, None).await
}

/// Sends a ping and waits for the pong, which proves that the server has read all earlier frames.
async fn ping(client: &mut Client) {
    client.send(Message::Ping("?".into())).await.unwrap();
    let pong = client.next().await.unwrap().unwrap();
    assert_eq!(pong, Message::Pong("?".into()));
}

fn close(code: CloseCode) -> Message {
    let reason = Utf8Bytes::default();
    Message::Close(Some(CloseFrame { code, reason }))
}

#[tokio::test]
async fn fragmented_message_is_reassembled_and_counts_as_memory() {
    let server = gateway::member().await;
    let connection = Connection {
        account: MemoryPool::new(1 << 30).account(),
        ..Connection::default()
    };
    let held = || connection.account.bytes(Use::Request);
    let mut client = client(open(&server, "/v3/lease/keepalive", connection.clone())).await;
    ping(&mut client).await;
    let before = held();
    let start = format!(r#"{{"ID":{}"#, " ".repeat(100_000));
    client
        .send(frame(Data::Text, start.into(), false))
        .await
        .unwrap();
    ping(&mut client).await;
    assert!(held() >= before + 100_000, "{}", held());
    client
        .send(frame(Data::Continue, "7}".into(), true))
        .await
        .unwrap();
    let answer = client.next().await.unwrap().unwrap().into_text().unwrap();
    assert!(answer.ends_with(r#""ID":"7"}}"#), "{answer}");
    ping(&mut client).await;
    assert!(held() < before + 100_000, "{}", held());
    client.send(close(CloseCode::Away)).await.unwrap();
    assert_eq!(
        client.next().await.unwrap().unwrap(),
        close(CloseCode::Away)
    );
    assert!(client.next().await.is_none());
    server.stop().await;
}

#[test]
fn frames_are_short_and_end_with_their_line() {
    let part = format!("a\n{}\nc", "b".repeat(CHUNK_BYTES + 1));
    let lengths = pieces(part.as_bytes()).into_iter().map(<[u8]>::len);
    assert_eq!(Vec::from_iter(lengths), [2, CHUNK_BYTES, 2, 1]);
}

#[tokio::test]
async fn a_call_that_ends_closes_its_websocket() {
    let server = gateway::member().await;
    let mut client = client(open(&server, "/v3/kv/nothing", Connection::default())).await;
    let answer = client.next().await.unwrap().unwrap().into_text().unwrap();
    assert!(answer.contains("Not Found"), "{answer}");
    assert_eq!(
        client.next().await.unwrap().unwrap(),
        close(CloseCode::Normal)
    );
    server.stop().await;
}

#[tokio::test]
async fn a_frame_that_is_too_long_ends_the_connection() -> Result<(), Box<dyn StdError>> {
    let server = gateway::member().await;
    let mut stream = open(&server, "/v3/watch", Connection::default());
    // A masked text frame of 2^62 bytes.
    stream
        .write_all(&[0x81, 0xff, 0x40, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4])
        .await?;
    assert_eq!(stream.read_to_end(&mut Vec::new()).await?, 0);
    server.stop().await;
    Ok(())
}
