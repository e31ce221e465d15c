//! Ends the process's connections before a fatal exit.
//!
//! Linux frees the memory of an exiting process before it closes the sockets, which takes time. The
//! other members replace a leader once its connections have ended and its port is closed.

use rustix::net::{AddressFamily, Shutdown, getsockname, shutdown};
use std::{
    fs,
    os::fd::{BorrowedFd, RawFd},
};

/// Descriptors below this one are the standard streams, which may be sockets of a log service.
const FIRST: RawFd = 3;

/// Shuts down all network sockets. Linux lists them by number, so the listeners and the standing
/// connections of members usually come before those of clients. No descriptor is closed, because
/// another thread could then write to a file that has got its number.
///
/// Local sockets stay open: tokio panics if the pair that carries its signals ends.
#[expect(unsafe_code, reason = "other threads own the descriptors")]
pub fn hang_up() {
    let entries = fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    for number in numbers.filter(|it| *it >= FIRST) {
        // SAFETY: the calls only fail if the descriptor has been closed meanwhile, or is no socket.
        let socket = unsafe { BorrowedFd::borrow_raw(number) };
        if getsockname(socket).is_ok_and(|it| it.address_family() != AddressFamily::UNIX) {
            let _ = shutdown(socket, Shutdown::Both);
        }
    }
}
