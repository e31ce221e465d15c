//! Ends all sockets of the process, so it has a test executable of its own.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::net::UnixStream,
};

#[test]
fn listeners_and_connections_end_but_files_and_local_sockets_stay_open() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut dialled = TcpStream::connect(address).unwrap();
    let (_accepted, mut file) = (listener.accept().unwrap(), tempfile::tempfile().unwrap());
    let (mut signals, _receiver) = UnixStream::pair().unwrap();
    sternpost_process::sockets::hang_up();
    signals.write_all(b"still open").unwrap();
    assert_eq!(dialled.read(&mut [0]).unwrap(), 0);
    TcpStream::connect(address).unwrap_err();
    file.write_all(b"still open").unwrap();
}
