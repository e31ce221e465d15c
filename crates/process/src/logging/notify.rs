//! Messages to the service manager (`Type=notify`): startup progress and readiness. Without the
//! variable `NOTIFY_SOCKET` nothing is sent.
//!
//! `sd-notify` lacks abstract sockets, and neither it nor `libsystemd` has a timeout for sending.

use std::{
    env,
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};

/// Each progress message extends the start timeout by this much. Steps without progress messages,
/// such as the verification of a received snapshot, must finish within this time.
const EXTENSION: Duration = Duration::from_secs(120);
/// The timeout for sending, so that a service manager that doesn't read can't block the server.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports that the server accepts clients.
pub fn ready() {
    notify_manager("READY=1\nSTATUS=ready to serve client requests\n");
}

/// Reports progress, which extends the start timeout of the unit. Call it every few seconds, but
/// only while startup is actually making progress.
pub fn starting(status: &str) {
    notify_manager(&format!(
        "EXTEND_TIMEOUT_USEC={}\nSTATUS={status}\n",
        EXTENSION.as_micros()
    ));
}

/// Reports why the start makes no progress. The start timeout keeps running.
pub fn waiting(status: &str) {
    notify_manager(&format!("STATUS={status}\n"));
}

fn notify_manager(lines: &str) {
    if let Some(socket) = env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&socket, lines)
    {
        tracing::warn!(%error, "failed to notify init daemon");
    }
}

/// Sends a message. An address that begins with `@` is in the abstract namespace, not a file.
fn send(socket: &OsStr, lines: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket
        .send_to_addr(lines.as_bytes(), &address)
        .map(|_sent| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_and_abstract_sockets_are_notified() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = format!("sternpost-test-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&name).unwrap();
        let managers = [
            (path.clone().into_os_string(), UnixDatagram::bind(&path)),
            (
                format!("@{name}").into(),
                UnixDatagram::bind_addr(&abstract_address),
            ),
        ];
        for (address, manager) in managers {
            send(&address, "READY=1\n").unwrap();
            let mut received = [0; 64];
            let length = manager.unwrap().recv(&mut received).unwrap();
            assert_eq!(&received[..length], b"READY=1\n", "{address:?}");
        }
        assert!(send(OsStr::new("/nowhere"), "READY=1\n").is_err());
    }
}
