//! No amount of ordinary traffic closes a connection, and floods occupy a bounded amount of memory.
//! The client writes single frames.

use super::tests::{SETTINGS, Server, open, until_idle};
use crate::{
    memory::{CALL_BYTES, Use},
    transport::{
        backpressure::UNANSWERED_MAX,
        filter::PREFACE,
        frame::{END_STREAM, HEAD_BYTES, HEADERS, Head, PADDED},
        watchdog::STALL_TIME,
    },
};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    time::{sleep, timeout},
};

const DATA: u8 = 0;
const RESET: u8 = 3;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_HEADERS: u8 = 4;
const SETTINGS_ACK: &[u8] = &[0, 0, 0, 4, 1, 0, 0, 0, 0];
/// The clock is paused, so this time passes only when both sides wait.
const STALLED: Duration = Duration::from_secs(1);

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let (length, stream, mut frame) = (payload.len(), stream.to_be_bytes(), Vec::new());
    let head = Head {
        length,
        kind,
        flags,
        stream,
    };
    head.put(payload, &mut frame);
    frame
}

/// Opens a stream with `:method: POST`, `:scheme: http` and a path.
fn post(stream: u32, path: &str) -> Vec<u8> {
    let fields = [&[0x83, 0x86, 0x04, path.len() as u8], path.as_bytes()].concat();
    frame(HEADERS, END_HEADERS, stream, &fields)
}

struct Client {
    socket: DuplexStream,
    server: Server,
}

impl Client {
    /// Connects, and calls `/echo` on stream 1.
    async fn connect() -> Self {
        let (server, socket) = open();
        let mut client = Self { socket, server };
        client.send(&[PREFACE, SETTINGS, &post(1, "/echo")]).await;
        client.receive(HEADERS, 1).await;
        client.send(&[SETTINGS_ACK]).await;
        client
    }

    async fn send(&mut self, frames: &[&[u8]]) {
        self.socket.write_all(&frames.concat()).await.unwrap();
    }

    /// The payload of the next frame of this type and stream.
    async fn receive(&mut self, kind: u8, stream: u32) -> Vec<u8> {
        loop {
            let mut head = [0; HEAD_BYTES];
            self.socket.read_exact(&mut head).await.unwrap();
            let head = Head::read(&head).unwrap();
            let mut payload = vec![0; head.length];
            self.socket.read_exact(&mut payload).await.unwrap();
            assert_ne!(head.kind, GO_AWAY, "{}", payload.escape_ascii());
            if (head.kind, head.stream) == (kind, stream.to_be_bytes()) {
                return payload;
            }
        }
    }

    async fn assert_echo(&mut self) {
        self.send(&[&frame(DATA, 0, 1, b"alive")]).await;
        assert_eq!(self.receive(DATA, 1).await, b"alive");
    }
}

#[tokio::test(start_paused = true)]
async fn data_may_cross_the_refusal_of_any_number_of_calls() {
    let mut client = Client::connect().await;
    for stream in (3..10_000).step_by(2) {
        client.send(&[&post(stream, "/text")]).await;
        client.receive(RESET, stream).await;
        client.send(&[&frame(DATA, 0, stream, b"late")]).await;
    }
    client.assert_echo().await;
}

#[tokio::test(start_paused = true)]
async fn any_number_of_streams_over_the_limit_are_refused() {
    let mut client = Client::connect().await;
    for stream in (3..10_000).step_by(2) {
        client.send(&[&post(stream, "/no-head")]).await;
        if stream > 20 {
            assert_eq!(client.receive(RESET, stream).await, [0, 0, 0, 7]);
        }
    }
    client.assert_echo().await;
}

/// h2 would charge 255 bytes for each of these frames, against half of the connection's window.
#[tokio::test(start_paused = true)]
async fn any_number_of_small_frames_may_follow_a_dropped_body() {
    let mut client = Client::connect().await;
    client.send(&[&post(3, "/no-data")]).await;
    client.receive(HEADERS, 3).await;
    let frames = frame(DATA, 0, 3, b"x").repeat(300_000);
    client.send(&[&frames]).await;
    client.assert_echo().await;
}

#[tokio::test(start_paused = true)]
async fn any_number_of_empty_frames_are_ignored_and_padding_is_refunded() {
    let mut client = Client::connect().await;
    let (empty, padded) = (frame(DATA, 0, 1, b""), frame(DATA, PADDED, 1, b"\x02\0\0"));
    for _ in 0..300 {
        client.send(&[&empty, &padded]).await;
        for stream in [0, 1] {
            assert_eq!(client.receive(WINDOW_UPDATE, stream).await, [0, 0, 0, 3]);
        }
        client.assert_echo().await;
    }
    let last = frame(DATA, END_STREAM, 1, b"");
    client.send(&[&frame(DATA, PADDED, 1, b"\x01x\0")]).await;
    assert_eq!(client.receive(DATA, 1).await, b"x");
    client.send(&[&last]).await;
    assert_eq!(client.receive(DATA, 1).await, b"");
}

/// A client that uses h2 would close its connection.
#[tokio::test(start_paused = true)]
async fn empty_pieces_of_a_response_are_not_sent() {
    let mut client = Client::connect().await;
    client.send(&[&post(3, "/gaps")]).await;
    assert_eq!(client.receive(DATA, 3).await, b"text");
}

#[tokio::test(start_paused = true)]
async fn unread_frames_are_merged_and_a_waiting_reader_is_still_woken() {
    let mut client = Client::connect().await;
    client.send(&[&post(3, "/count-later")]).await;
    let sent = 8 * UNANSWERED_MAX;
    let frames = frame(DATA, 0, 3, b"x").repeat(sent);
    let end = frame(DATA, END_STREAM, 3, b"");
    client.send(&[&frames, &end]).await;
    let counted = String::from_utf8(client.receive(DATA, 3).await).unwrap();
    let (pieces, bytes) = counted.split_once(' ').unwrap();
    assert!(pieces.parse::<usize>().unwrap() < 2 * UNANSWERED_MAX);
    assert_eq!(bytes, sent.to_string());
    client.assert_echo().await;
}

#[tokio::test(start_paused = true)]
async fn unread_requests_count_until_they_are_read_or_refused() {
    for (others_bytes, is_served) in [(0, true), (2 << 30, false)] {
        let mut client = Client::connect().await;
        let account = client.server.account.clone();
        let _others = account.charge(Use::Request, others_bytes);
        let held = || account.bytes(Use::Request) - account.bytes(Use::Kept) - others_bytes;
        let frames = frame(DATA, 0, 3, &[7; 10_000]).repeat(100);
        let end = frame(DATA, END_STREAM, 3, b"");
        client
            .send(&[&post(3, "/count-later"), &frames, &end])
            .await;
        until_idle().await;
        assert_eq!(held() > 950_000, is_served, "{}", held());
        let answer = String::from_utf8(client.receive(DATA, 3).await).unwrap();
        let expected = if is_served {
            " 1000000"
        } else {
            "unread requests"
        };
        assert!(answer.ends_with(expected), "{answer}");
        assert_eq!(held(), 0);
        client.assert_echo().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_invalid_calls_is_read_only_as_fast_as_its_resets() {
    let mut client = Client::connect().await;
    let mut streams = (3..).step_by(2).take(20 * UNANSWERED_MAX);
    let (last, rest) = loop {
        let stream = streams.next().expect("the server stops reading");
        // The call has no path.
        let call = frame(HEADERS, END_HEADERS, stream, &[0x83]);
        let written = timeout(STALLED, client.socket.write(&call)).await;
        let written = written.map_or(0, Result::unwrap);
        if written < call.len() {
            break (stream, call[written..].to_vec());
        }
    };
    until_idle().await;
    assert!(!client.server.task.is_finished());
    client.receive(RESET, last - 2).await;
    client.send(&[&rest]).await;
    client.assert_echo().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_is_heard_during_an_endless_response() {
    let mut client = Client::connect().await;
    let open = |stream| frame(WINDOW_UPDATE, 0, stream, &(1_u32 << 30).to_be_bytes());
    client
        .send(&[&post(3, "/endless"), &open(0), &open(3)])
        .await;
    let frames = frame(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]).repeat(100);
    for _ in 0..UNANSWERED_MAX / 10 {
        client.send(&[&frames]).await;
        client.receive(DATA, 3).await;
    }
    client.assert_echo().await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_waits_for_its_turn_on_a_slow_link_is_not_stalled() {
    let mut client = Client::connect().await;
    // Stream 3 uses up its own window, and that of the connection.
    client.send(&[&post(3, "/endless")]).await;
    let mut window = 65_535;
    while window > 0 {
        window -= client.receive(DATA, 3).await.len();
    }
    let readers = [5, 7, 9, 11, 13, 15, 17];
    for stream in readers {
        client.send(&[&post(stream, "/endless")]).await;
        until_idle().await;
    }
    let stalled = |client: &Client| client.server.account.bytes(Use::Stalled) / CALL_BYTES;
    let update = frame(WINDOW_UPDATE, 0, 0, &1000_u32.to_be_bytes());
    for stream in readers.repeat(2) {
        sleep(STALL_TIME / 3).await;
        assert!(stalled(&client) <= 1, "before the turn of {stream}");
        client.send(&[&update]).await;
        client.receive(DATA, stream).await;
    }
    assert_eq!(stalled(&client), 1);
    sleep(2 * STALL_TIME).await;
    assert_eq!(stalled(&client), 1 + readers.len());
}
