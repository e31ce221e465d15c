//! Reserves a port for a server that another process will run.
//!
//! A port that was merely free when it was chosen can be taken by another test before the server
//! binds it, or while the server restarts.

use std::net::SocketAddr;
use tokio::net::TcpSocket;

/// A port that the kernel assigns to no other socket until this value is dropped.
///
/// The reservation is a bound socket that does not listen. A server with `SO_REUSEADDR` can bind the
/// same port; Sternpost and all Go programs set that option. While no server listens, connections
/// are refused.
#[derive(Debug)]
pub struct ReservedPort {
    _socket: TcpSocket,
    address: SocketAddr,
}

impl ReservedPort {
    /// Reserves a port on `host`, which is an IPv4 address or an IPv6 address in brackets.
    ///
    /// # Panics
    /// When `host` is not a local address, or has no free port.
    #[must_use]
    pub fn on(host: &str) -> Self {
        let any: SocketAddr = format!("{host}:0").parse().expect("an IP address");
        let socket = match any {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        };
        let socket = socket.expect("a descriptor is free");
        socket.set_reuseaddr(true).expect("a valid socket option");
        socket.bind(any).expect("the host has a free port");
        Self {
            address: socket.local_addr().expect("a bound socket has an address"),
            _socket: socket,
        }
    }

    /// The port's number.
    #[must_use]
    pub fn number(&self) -> u16 {
        self.address.port()
    }

    /// `host:port`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_reserved_port_is_not_assigned_again() {
        // Without a reservation, so many random ports almost certainly include a duplicate.
        let ports: Vec<_> = (0..500).map(|_| ReservedPort::on("127.0.0.1")).collect();
        let numbers: HashSet<u16> = ports.iter().map(ReservedPort::number).collect();
        assert_eq!(numbers.len(), ports.len());
    }

    #[test]
    fn a_server_can_listen_on_a_reserved_port_and_restart() {
        let port = ReservedPort::on("127.0.0.1");
        assert!(TcpStream::connect(port.endpoint()).is_err());
        for _ in 0..2 {
            let _server = TcpListener::bind(port.endpoint()).unwrap();
            TcpStream::connect(port.endpoint()).unwrap();
        }
    }
}
