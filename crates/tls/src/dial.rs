//! TCP connections to members, from the local address that the other members expect.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// Connects to `host:port`, from the local address `from` if one is given.
pub async fn connect_tcp(authority: &str, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let stream = match from {
        Some(from) => connect_from(from, authority).await?,
        None => TcpStream::connect(authority).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn connect_from(from: IpAddr, authority: &str) -> io::Result<TcpStream> {
    let why = format!("{authority} has no address of the same family as the local address {from}");
    let mut last = io::Error::new(io::ErrorKind::AddrNotAvailable, why);
    for address in lookup_host(authority).await? {
        let socket = match (from.is_ipv4(), address.is_ipv4()) {
            (true, true) => TcpSocket::new_v4()?,
            (false, false) => TcpSocket::new_v6()?,
            _ => continue,
        };
        socket.bind(SocketAddr::new(from, 0))?;
        match socket.connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn connection_uses_the_given_local_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let authority = listener.local_addr().unwrap().to_string();
        let from = "127.0.0.5".parse().unwrap();
        let _caller = connect_tcp(&authority, Some(from)).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), from);
        let other = connect_tcp(&authority, Some("::1".parse().unwrap())).await;
        assert!(other.unwrap_err().to_string().contains("no address"));
    }
}
