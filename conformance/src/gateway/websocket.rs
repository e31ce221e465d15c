//! A WebSocket client with the handshake of a browser.

use super::mask::mask;
use crate::{http, target::Target};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use tokio_tungstenite::tungstenite::{self, Message, protocol::Role};

/// `Sec-WebSocket-Key`, and the `Sec-WebSocket-Accept` that the server must return for it. Both are
/// the example of RFC 6455.
const KEY: (&str, &str) = ("dGhlIHNhbXBsZSBub25jZQ==", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");

/// An open WebSocket.
pub struct WebSocket {
    socket: tungstenite::WebSocket<TcpStream>,
}

impl WebSocket {
    /// Opens a WebSocket, with an authentication token if there is one.
    ///
    /// # Panics
    /// When the server rejects the upgrade.
    #[must_use]
    pub fn open(target: &Target, path: &str, token: Option<&str>) -> Self {
        let protocol = format!("Bearer, {}", token.unwrap_or_default());
        let mut headers = vec![
            ("Connection", "keep-alive, Upgrade"),
            ("Upgrade", "websocket"),
            ("Sec-WebSocket-Version", "13"),
            ("Sec-WebSocket-Key", KEY.0),
        ];
        headers.extend(token.map(|_| ("Sec-WebSocket-Protocol", protocol.as_str())));
        let stream = http::open(target.endpoint(), "GET", path, &headers, "");
        let mut stream = BufReader::new(stream.expect("the server takes connections"));
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = stream.read_line(&mut head).expect("an answer in time");
            assert!(read > 0, "{head}");
        }
        let head = head.to_ascii_lowercase();
        assert!(head.starts_with("http/1.1 101"), "{head}");
        assert!(head.contains(&KEY.1.to_ascii_lowercase()), "{head}");
        assert_eq!(
            head.contains("sec-websocket-protocol: bearer"),
            token.is_some()
        );
        let unread = stream.buffer().to_vec();
        let socket = tungstenite::WebSocket::from_partially_read(
            stream.into_inner(),
            unread,
            Role::Client,
            None,
        );
        Self { socket }
    }

    /// Sends a text message.
    ///
    /// # Panics
    /// When the connection is closed.
    pub fn send_text(&mut self, text: &str) {
        self.send(Message::text(text));
    }

    /// Sends a ping and waits for the pong.
    ///
    /// # Panics
    /// When no pong arrives.
    pub fn ping(&mut self) {
        self.send(Message::Ping("there?".into()));
        assert_eq!(
            self.socket.read().ok(),
            Some(Message::Pong("there?".into()))
        );
    }

    /// Returns the next message, or `None` after the server has closed the WebSocket.
    ///
    /// # Panics
    /// When no message arrives within the timeout.
    pub fn receive(&mut self) -> Option<Value> {
        match self.socket.read().ok()? {
            Message::Close(_) => None,
            message => Some(mask(
                serde_json::from_slice(&message.into_data()).expect("JSON"),
            )),
        }
    }

    fn send(&mut self, message: Message) {
        self.socket.send(message).expect("the server is there");
    }
}
