//! `--log-outputs=systemd/journal`: sends lines to journald over its native protocol, with the same
//! fields as etcd.
//!
//! An entry is one datagram. An entry that is too long for a datagram is written to a sealed
//! in-memory file, and the file descriptor is sent. If journald can't be reached, the line goes to
//! stderr.
//!
//! `tracing-journald` would bypass the redaction, and `libsystemd` adds five crates to the build.

use rustix::{
    fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create},
    net::{
        SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, sendmsg_addr, sendto,
    },
};
use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, Write as _},
    mem::MaybeUninit,
    os::{fd::AsFd as _, unix::net::UnixDatagram},
    path::Path,
};

const SOCKET: &str = "/run/systemd/journal/socket";

/// A client of journald.
pub struct Journal {
    address: SocketAddrUnix,
    socket: UnixDatagram,
    /// The program's name, which `journalctl -t` filters by.
    identifier: String,
}

impl Journal {
    /// Creates a client for the system's journald. journald doesn't have to be running yet.
    pub fn open() -> io::Result<Self> {
        Self::at(Path::new(SOCKET))
    }

    fn at(path: &Path) -> io::Result<Self> {
        let program = env::args_os().next().unwrap_or_default();
        let name = Path::new(&program)
            .file_name()
            .unwrap_or(OsStr::new("etcd"));
        Ok(Self {
            address: SocketAddrUnix::new(path)?,
            socket: UnixDatagram::unbound()?,
            identifier: name.to_string_lossy().into_owned(),
        })
    }

    /// Sends a line. `caller` is the source location that logged it.
    pub fn send(&self, level: &str, caller: &str, line: &str) -> io::Result<()> {
        let package = Path::new(caller).parent().and_then(Path::to_str);
        let package = package.filter(|package| !package.is_empty());
        let mut entry = Vec::with_capacity(line.len() + 128);
        put(&mut entry, "PRIORITY", priority(level));
        put(&mut entry, "MESSAGE", line.trim_end_matches('\n'));
        put(&mut entry, "PACKAGE", package.unwrap_or("."));
        put(&mut entry, "SYSLOG_IDENTIFIER", &self.identifier);
        let sent = sendto(&self.socket, &entry, SendFlags::empty(), &self.address);
        match sent.map_err(io::Error::from) {
            Ok(_) => Ok(()),
            Err(error) if is_too_long(&error) => self.send_file(&entry),
            Err(error) => Err(error),
        }
    }

    fn send_file(&self, entry: &[u8]) -> io::Result<()> {
        let file = sealed(entry)?;
        let files = [file.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg_addr(
            &self.socket,
            &self.address,
            &[],
            &mut control,
            SendFlags::empty(),
        )?;
        Ok(())
    }
}

/// The syslog severity of a log level.
fn priority(level: &str) -> &'static str {
    match level {
        "debug" => "7",
        "info" => "6",
        "warn" => "4",
        "error" => "3",
        _ => "2",
    }
}

/// Appends a field. A value with line breaks is preceded by its length.
fn put(entry: &mut Vec<u8>, name: &str, value: &str) {
    entry.extend_from_slice(name.as_bytes());
    if value.contains('\n') {
        entry.push(b'\n');
        entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        entry.push(b'=');
    }
    entry.extend_from_slice(value.as_bytes());
    entry.push(b'\n');
}

fn is_too_long(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMSGSIZE | libc::ENOBUFS))
}

/// Creates an in-memory file with the given content and seals it against changes: journald accepts
/// only sealed files from unprivileged users.
fn sealed(bytes: &[u8]) -> io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut file = File::from(memfd_create(c"log", flags)?);
    file.write_all(bytes)?;
    let seals = SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL;
    fcntl_add_seals(&file, seals)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
    use std::io::{IoSliceMut, Read as _, Seek as _, SeekFrom};

    /// Receives an entry as journald does.
    fn receive(socket: &UnixDatagram) -> Vec<u8> {
        let mut data = vec![0; 1 << 20];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let buffers = &mut [IoSliceMut::new(&mut data)];
        let read = recvmsg(socket, buffers, &mut control, RecvFlags::empty());
        data.truncate(read.unwrap().bytes);
        let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() else {
            return data;
        };
        assert!(data.is_empty());
        let mut file = File::from(files.next().unwrap());
        assert!(file.write_all(b"more").is_err(), "the file must be sealed");
        file.seek(SeekFrom::Start(0)).unwrap();
        file.read_to_end(&mut data).unwrap();
        data
    }

    #[test]
    fn entries_have_etcd_s_fields() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let journald = UnixDatagram::bind(&path).unwrap();
        let journal = Journal::at(&path).unwrap();
        let name = journal.identifier.clone();
        journal
            .send("warn", "raft/wal.rs:7", "{\"msg\":\"slow\"}\n")
            .unwrap();
        let expected = format!(
            "PRIORITY=4\nMESSAGE={{\"msg\":\"slow\"}}\nPACKAGE=raft\nSYSLOG_IDENTIFIER={name}\n"
        );
        assert_eq!(String::from_utf8(receive(&journald)).unwrap(), expected);
        // Values in console format may have several lines.
        journal.send("fatal", "main.rs:7", "a\nb\n").unwrap();
        let expected = format!(
            "PRIORITY=2\nMESSAGE\n\x03\0\0\0\0\0\0\0a\nb\nPACKAGE=.\nSYSLOG_IDENTIFIER={name}\n"
        );
        assert_eq!(String::from_utf8(receive(&journald)).unwrap(), expected);
    }

    #[test]
    fn a_line_too_long_for_a_datagram_is_sent_as_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let journald = UnixDatagram::bind(&path).unwrap();
        let journal = Journal::at(&path).unwrap();
        let line = "x".repeat(3 << 20);
        journal.send("info", "main.rs:7", &line).unwrap();
        let entry = String::from_utf8(receive(&journald)).unwrap();
        assert!(entry.starts_with("PRIORITY=6\nMESSAGE=xxx") && entry.len() > line.len());
        drop(journald);
        std::fs::remove_file(&path).unwrap();
        journal.send("info", "main.rs:7", "lost").unwrap_err();
    }
}
