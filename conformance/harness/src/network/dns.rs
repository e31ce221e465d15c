//! A DNS server whose table a test can change, and which it can make slow or silent.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::collections::VecDeque;
use std::ffi::CString;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const RESOLVER: &str = "/etc/resolv.conf";
/// How often the server checks whether it has to stop, or a delayed answer is due.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TYPE_A: u16 = 1;
const TYPE_SRV: u16 = 33;
const CLASS_INTERNET: [u8; 2] = [0, 1];

/// A DNS record.
#[derive(Clone, Debug)]
pub enum Record {
    /// An A record with this address.
    Address(Ipv4Addr),
    /// An SRV record with port and host.
    Service(u16, &'static str),
}

struct Zone {
    table: Vec<(&'static str, Record)>,
    /// The time until a query is answered. `None` drops all queries.
    delay: Option<Duration>,
}

/// A running DNS server. Dropping it stops the server.
pub struct DnsServer {
    zone: Arc<Mutex<Zone>>,
    stop: Arc<AtomicBool>,
    server: Option<JoinHandle<()>>,
    // The directory of the `resolv.conf` that is mounted over `/etc/resolv.conf`.
    _dir: tempfile::TempDir,
}

impl DnsServer {
    /// Starts a DNS server with this table. Processes that the calling thread starts afterwards use
    /// only this server. Call this on a thread that is in a separate network namespace
    /// ([`super::isolate_thread`]).
    ///
    /// # Errors
    /// When the mount fails. Mounting requires root.
    ///
    /// # Panics
    /// When the temporary directory can't be written.
    pub fn serve(table: Vec<(&'static str, Record)>) -> Result<Self, String> {
        Self::serve_at(Ipv4Addr::LOCALHOST, table)
    }

    /// Like [`Self::serve`], at an address that the other hosts of a test network can reach.
    ///
    /// # Errors
    /// As [`Self::serve`].
    pub fn serve_at(address: Ipv4Addr, table: Vec<(&'static str, Record)>) -> Result<Self, String> {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let file = dir.path().join("resolv.conf");
        std::fs::write(&file, format!("nameserver {address}\n"))
            .expect("the temporary directory is writable");
        bind_mount(&file, Path::new(RESOLVER))?;
        let socket = UdpSocket::bind((address, 53)).map_err(|error| error.to_string())?;
        let timeout = socket.set_read_timeout(Some(POLL_INTERVAL));
        timeout.expect("the timeout is not zero");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let delay = Some(Duration::ZERO);
        let zone = Arc::new(Mutex::new(Zone { table, delay }));
        let served = Arc::clone(&zone);
        let server = std::thread::spawn(move || answer_queries(&socket, &served, &stopped));
        Ok(Self {
            zone,
            stop,
            server: Some(server),
            _dir: dir,
        })
    }

    /// Replaces all records.
    pub fn set_table(&self, table: Vec<(&'static str, Record)>) {
        self.zone.lock().expect("no holder panics").table = table;
    }

    /// Delays the answers to later queries. With `None`, they get no answer.
    pub fn set_delay(&self, delay: Option<Duration>) {
        self.zone.lock().expect("no holder panics").delay = delay;
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(server) = self.server.take() {
            let _ = server.join();
        }
    }
}

fn answer_queries(socket: &UdpSocket, zone: &Mutex<Zone>, stop: &AtomicBool) {
    let (mut query, mut delayed) = ([0; 512], VecDeque::new());
    while !stop.load(Ordering::Relaxed) {
        if let Ok((length, from)) = socket.recv_from(&mut query) {
            let zone = zone.lock().expect("no holder panics");
            if let Some((delay, answer)) = zone.delay.zip(answer(&query[..length], &zone.table)) {
                delayed.push_back((Instant::now() + delay, answer, from));
            }
        }
        while let Some((_, answer, to)) = delayed.pop_front_if(|it| it.0 <= Instant::now()) {
            let _ = socket.send_to(&answer, to);
        }
    }
}

/// Mounts `file` over `place` in a new mount namespace. Only this thread and the processes that it
/// starts see the change.
fn bind_mount(file: &Path, place: &Path) -> Result<(), String> {
    let text =
        |path: &Path| CString::new(path.as_os_str().as_bytes()).expect("a path has no NUL byte");
    let (from, to, root) = (text(file), text(place), text(Path::new("/")));
    let private = libc::MS_REC | libc::MS_PRIVATE;
    let none = std::ptr::null();
    // SAFETY: the strings outlive the calls, which only change the mounts of this thread.
    let done = unsafe {
        libc::unshare(libc::CLONE_NEWNS) == 0
            && libc::mount(none, root.as_ptr(), none, private, none.cast()) == 0
            && libc::mount(from.as_ptr(), to.as_ptr(), none, libc::MS_BIND, none.cast()) == 0
    };
    let why = || format!("{RESOLVER}: {}", std::io::Error::last_os_error());
    done.then_some(()).ok_or_else(why)
}

/// Encodes the response to a query. Returns `None` if the query is malformed.
fn answer(query: &[u8], table: &[(&str, Record)]) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut at = 12;
    while let Some(length) = query.get(at).copied().filter(|length| *length > 0) {
        let label = query.get(at + 1..=at + usize::from(length))?;
        labels.push(String::from_utf8_lossy(label).to_lowercase());
        at += 1 + label.len();
    }
    let name = labels.join(".");
    let end = at + 5;
    let kind = u16::from_be_bytes(*query.get(at + 1..)?.first_chunk()?);
    let found: Vec<Vec<u8>> = table
        .iter()
        .filter(|(known, _)| *known == name)
        .filter_map(|(_, record)| data(record, kind))
        .collect();
    let is_known = table.iter().any(|(known, _)| *known == name);
    let mut answer = query.get(..2)?.to_vec();
    // Flags: a response with recursion available, and code 3 (NXDOMAIN) for unknown names.
    answer.extend([0x81, if is_known { 0x80 } else { 0x83 }, 0, 1]);
    answer.extend(u16::try_from(found.len()).ok()?.to_be_bytes());
    answer.extend([0; 4]);
    answer.extend(query.get(12..end)?);
    for data in found {
        // The record's name is a pointer to the name in the query. Its TTL is one minute.
        answer.extend([0xc0, 12]);
        answer.extend(kind.to_be_bytes());
        answer.extend(CLASS_INTERNET);
        answer.extend(60_u32.to_be_bytes());
        answer.extend(u16::try_from(data.len()).ok()?.to_be_bytes());
        answer.extend(data);
    }
    Some(answer)
}

fn data(record: &Record, kind: u16) -> Option<Vec<u8>> {
    match record {
        Record::Address(address) if kind == TYPE_A => Some(address.octets().to_vec()),
        Record::Service(port, host) if kind == TYPE_SRV => {
            // Priority and weight are 0.
            let mut data = vec![0; 4];
            data.extend(port.to_be_bytes());
            for label in host.split('.') {
                data.push(u8::try_from(label.len()).ok()?);
                data.extend(label.bytes());
            }
            data.push(0);
            Some(data)
        }
        _ => None,
    }
}
