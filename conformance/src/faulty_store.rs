//! A proxy in front of an object store that injects several kinds of failures.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How the store fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// It closes new connections at once.
    Refuses,
    /// It answers every request with status 503.
    Unavailable,
    /// It closes connections in the middle of a request.
    CutsOff,
    /// It accepts requests and doesn't answer.
    Stalls,
    /// It takes seconds for each request.
    Slow,
    /// It answers every request with status 500.
    Broken,
    /// It answers reads, and rejects uploads with status 507.
    Full,
}

impl StoreFault {
    /// All faults.
    pub const ALL: [Self; 7] = [
        Self::Refuses,
        Self::Unavailable,
        Self::CutsOff,
        Self::Stalls,
        Self::Slow,
        Self::Broken,
        Self::Full,
    ];
}

/// The number of bytes after which [`StoreFault::CutsOff`] ends a connection.
const CUT_AFTER: usize = 700;
/// The delay of [`StoreFault::Slow`].
const DELAY: Duration = Duration::from_secs(4);

/// The proxy. It runs until the process ends.
pub struct FaultyStore {
    address: String,
    fault: Arc<Mutex<Option<StoreFault>>>,
}

impl FaultyStore {
    /// Starts a proxy for the store at this address. Initially no fault is active.
    pub fn before(store: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let fault = Arc::new(Mutex::new(None));
        let current = fault.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (store, fault) = (store.clone(), current.clone());
                std::thread::spawn(move || serve(client, &store, &fault));
            }
        });
        Self { address, fault }
    }

    /// `host:port` of the proxy.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Begins or ends a fault, for all connections.
    pub fn set(&self, fault: Option<StoreFault>) {
        *self.fault.lock().expect("no thread panics") = fault;
    }
}

/// Forwards a connection. Any I/O error closes the connection, as it would on a real network.
fn serve(mut client: TcpStream, store: &str, fault: &Arc<Mutex<Option<StoreFault>>>) {
    let Ok(mut server) = TcpStream::connect(store) else {
        return;
    };
    let (Ok(mut back), Ok(mut answers)) = (client.try_clone(), server.try_clone()) else {
        return;
    };
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut answers, &mut back);
        let _ = back.shutdown(Shutdown::Both);
    });
    let mut buffer = vec![0; 64 << 10];
    let mut sent = 0;
    while let Ok(read @ 1..) = client.read(&mut buffer) {
        let current = *fault.lock().expect("no thread panics");
        match current {
            None => sent = 0,
            Some(StoreFault::Refuses) => break,
            Some(StoreFault::Unavailable) => return reject(client, "503 Service Unavailable"),
            Some(StoreFault::Broken) => return reject(client, "500 Internal Server Error"),
            Some(StoreFault::Full) if buffer.starts_with(b"PUT ") => {
                return reject(client, "507 Insufficient Storage");
            }
            Some(StoreFault::Slow) => std::thread::park_timeout(DELAY),
            Some(StoreFault::CutsOff) if sent + read > CUT_AFTER => {
                let _ = server.write_all(&buffer[..read.min(CUT_AFTER)]);
                break;
            }
            Some(StoreFault::CutsOff | StoreFault::Full) => {}
            Some(StoreFault::Stalls) => {
                // Stall until the fault ends, then close the connection.
                while fault.lock().is_ok_and(|fault| *fault == current) {
                    std::thread::park_timeout(Duration::from_millis(50));
                }
                break;
            }
        }
        sent += read;
        if server.write_all(&buffer[..read]).is_err() {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = server.shutdown(Shutdown::Both);
}

fn reject(mut client: TcpStream, status: &str) {
    let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    let _ = client.write_all(answer.as_bytes());
    let _ = client.shutdown(Shutdown::Both);
}
