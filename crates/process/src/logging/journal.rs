//! `--log-outputs=systemd/journal`: sends lines to journald over its native protocol, with the same
//! fields as etcd.
//!
//! An entry is one datagram. An entry that is too long for a datagram is written to a sealed
//! in-memory file, and the file descriptor is sent. If journald can't be reached, the line goes to
//! stderr.

use socket2::{Domain, MsgHdr, SockAddr, Socket, Type};
use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, IoSlice, Write as _},
    os::fd::{AsRawFd as _, FromRawFd as _},
    path::Path,
};

const SOCKET: &str = "/run/systemd/journal/socket";

/// A client of journald.
pub struct Journal {
    address: SockAddr,
    socket: Socket,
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
            address: SockAddr::unix(path)?,
            socket: Socket::new(Domain::UNIX, Type::DGRAM, None)?,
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
        match self.socket.send_to(&entry, &self.address) {
            Ok(_) => Ok(()),
            Err(error) if is_too_long(&error) => self.send_file(&entry),
            Err(error) => Err(error),
        }
    }

    fn send_file(&self, entry: &[u8]) -> io::Result<()> {
        let file = sealed(entry)?;
        let control = rights(&file);
        let nothing = [IoSlice::new(&[])];
        let message = MsgHdr::new()
            .with_addr(&self.address)
            .with_buffers(&nothing)
            .with_control(&control);
        self.socket.sendmsg(&message, 0).map(|_sent| ())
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
    let flags = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
    // SAFETY: the name is NUL-terminated.
    let descriptor = unsafe { libc::memfd_create(c"log".as_ptr(), flags) };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just opened and has no other owner.
    let mut file = unsafe { File::from_raw_fd(descriptor) };
    file.write_all(bytes)?;
    let seals = libc::F_SEAL_SHRINK | libc::F_SEAL_GROW | libc::F_SEAL_WRITE | libc::F_SEAL_SEAL;
    // SAFETY: the descriptor is open, and the call touches no memory.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_ADD_SEALS, seals) } {
        0 => Ok(file),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The control message that passes a file descriptor: its header, the descriptor, and padding to a
/// whole word.
fn rights(file: &File) -> Vec<u8> {
    let head = size_of::<libc::cmsghdr>();
    let length = head + size_of::<libc::c_int>();
    let mut control = Vec::with_capacity(length.next_multiple_of(size_of::<usize>()));
    control.extend_from_slice(&length.to_ne_bytes());
    control.extend_from_slice(&libc::SOL_SOCKET.to_ne_bytes());
    control.extend_from_slice(&libc::SCM_RIGHTS.to_ne_bytes());
    control.extend_from_slice(&file.as_raw_fd().to_ne_bytes());
    control.resize(length.next_multiple_of(size_of::<usize>()), 0);
    control
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::{MaybeUninitSlice, MsgHdrMut};
    use std::{
        io::{Read as _, Seek as _, SeekFrom},
        os::unix::net::UnixDatagram,
    };

    /// Receives an entry as journald does.
    fn receive(socket: &UnixDatagram) -> Vec<u8> {
        let socket = Socket::from(socket.try_clone().unwrap());
        let (mut data, mut control) = (Vec::with_capacity(1 << 20), [0; 64]);
        let (read, controls) = {
            let mut buffers = [MaybeUninitSlice::new(data.spare_capacity_mut())];
            let mut message = MsgHdrMut::new()
                .with_buffers(&mut buffers)
                .with_control(unsafe {
                    // SAFETY: initialised bytes may be treated as possibly uninitialised.
                    &mut *(std::ptr::from_mut::<[u8]>(&mut control)
                        as *mut [std::mem::MaybeUninit<u8>])
                });
            let read = socket.recvmsg(&mut message, 0).unwrap();
            (read, message.control_len())
        };
        // SAFETY: the call has initialised `read` bytes.
        unsafe { data.set_len(read) };
        if controls == 0 {
            return data;
        }
        assert_eq!(read, 0);
        let descriptor = control[size_of::<libc::cmsghdr>()..].first_chunk().unwrap();
        // SAFETY: the kernel has just opened the descriptor for this process.
        let mut file = unsafe { File::from_raw_fd(i32::from_ne_bytes(*descriptor)) };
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
