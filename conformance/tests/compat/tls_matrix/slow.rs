//! Stalled TLS handshakes.

use crate::tls_matrix::files::Files;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::wait;

/// Connections that start a handshake and then send nothing.
const HALF_OPEN: usize = 200;
/// The bytes that the stalled connections send: nothing, a record header, a truncated ClientHello,
/// or another protocol.
const BEGINNINGS: [&[u8]; 4] = [
    b"",
    b"\x16\x03",
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    b"GET / HT",
];
/// Number of well-behaved clients, and the time limit for each; long enough for a busy machine. If
/// the server waited for a stalled handshake, these clients would need seconds.
const CLIENTS: usize = 50;
const LATENCY_MAX: Duration = Duration::from_secs(1);
/// Time limit for the server to close all stalled connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn half_open_handshakes_delay_nobody() {
    let files = Files::new();
    let flags = files.words("--cert-file=$server.crt --key-file=$server.key --trusted-ca-file=$ca.crt --client-cert-auth=true");
    let security = Security::by(&files.pki, flags, files.accepted_client.clone());
    let target = Plan::new(Kind::Sternpost)
        .without_fsync()
        .secured(&security)
        .start();
    let open = |nth: usize| {
        let mut stream = TcpStream::connect(target.endpoint()).expect("the server listens");
        let beginning = BEGINNINGS[nth % BEGINNINGS.len()];
        stream.write_all(beginning).expect("the socket accepts it");
        stream.set_nonblocking(true).expect("it is a socket");
        stream
    };
    let mut half_open: Vec<TcpStream> = (0..HALF_OPEN).map(open).collect();
    let mut longest = Duration::ZERO;
    for _ in 0..CLIENTS {
        let begun = Instant::now();
        assert_eq!(target.get("/health").status, 200);
        longest = longest.max(begun.elapsed());
    }
    println!("{HALF_OPEN} half-open handshakes: others waited {longest:?} at most");
    assert!(longest < LATENCY_MAX, "{longest:?}");
    wait::until("the end of all half-open handshakes", CLOSE_TIMEOUT, || {
        half_open.retain_mut(|stream| {
            let read = stream.read(&mut [0; 64]);
            // Keep waiting if data arrives: the server sends a TLS alert before it closes the
            // connection.
            matches!(read, Ok(1..))
                || read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        });
        half_open.is_empty().then_some(())
    });
}
