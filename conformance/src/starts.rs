//! Starts a server with a command line, environment variables and a config file. The outcome is
//! either the addresses that the server listens on or its exit code.
//!
//! Each start has its own working directory. It also has its own network namespace, so that every
//! server can use the default ports. The umask is 0, so that the server has to set the permissions
//! of its files explicitly.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::modes::readable_by_others;
use crate::network;
use crate::target::Kind;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Time limit for a started server to become ready, allowing for a busy machine.
const LIMIT: Duration = Duration::from_secs(30);
/// How often to check whether the process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Name of the config file in the working directory.
const FILE: &str = "file.yaml";
/// Placeholders that the test cases in `testdata/starts.txt` use for invisible characters.
const PLACEHOLDERS: [(&str, &str); 3] = [("{BOM}", "\u{feff}"), ("{CR}", "\r"), ("{TAB}", "\t")];

/// One test case from `testdata/starts.txt`: a way to start a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Start {
    /// The row's text: variables and flags.
    pub line: String,
    /// Content of the config file.
    pub file: String,
    /// The reason why Sternpost differs from etcd here, if it does.
    pub differs: Option<String>,
    /// Text that Sternpost must log or print.
    pub says: Option<String>,
}

/// Parses a table of starts. `testdata/starts.txt` describes the format.
#[must_use]
pub fn read(table: &str) -> Vec<Start> {
    let mut starts: Vec<Start> = Vec::new();
    let (mut differs, mut says) = (None, None);
    for line in table.lines() {
        if let (Some(line), Some(start)) = (line.strip_prefix("  "), starts.last_mut()) {
            start.file.push_str(
                &PLACEHOLDERS
                    .iter()
                    .fold(line.to_owned(), |line, (name, letter)| {
                        line.replace(name, letter)
                    }),
            );
            start.file.push('\n');
        } else if let Some(why) = line.strip_prefix("! ") {
            differs = Some(why.to_owned());
        } else if let Some(text) = line.strip_prefix("> ") {
            says = Some(text.to_owned());
        } else if !line.is_empty() && !line.starts_with('#') {
            starts.push(Start {
                line: line.to_owned(),
                file: String::new(),
                differs: differs.take(),
                says: says.take(),
            });
        }
    }
    starts
}

/// The outcome of a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The server reports that it is ready, and listens on these addresses.
    Serves(BTreeSet<String>),
    /// The server exits with this code; -1 for a signal.
    Ends(i32),
    /// The server neither becomes ready nor exits before the limit.
    Waits,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Serves(on) => {
                let on: Vec<&str> = on.iter().map(String::as_str).collect();
                write!(f, "serves on {}", on.join(" "))
            }
            Self::Ends(code) => write!(f, "ends with {code}"),
            Self::Waits => write!(f, "neither serves nor ends"),
        }
    }
}

impl Start {
    /// Starts a server, stops it as soon as the outcome is known, and returns the outcome and the
    /// log.
    ///
    /// # Errors
    /// When no network namespace can be created. That requires root and Linux.
    ///
    /// # Panics
    /// When the program is missing, or the working directory can't be written.
    pub fn run(&self, kind: Kind) -> Result<(Outcome, String), String> {
        // Entering a network namespace affects only the thread that does it.
        std::thread::scope(|scope| {
            let run = scope.spawn(|| network::isolate_thread().map(|()| self.run_here(kind)));
            run.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn run_here(&self, kind: Kind) -> (Outcome, String) {
        let dir = tempfile::Builder::new()
            .prefix("start-")
            .tempdir()
            .expect("the temporary directory is writable");
        if !self.file.is_empty() {
            std::fs::write(dir.path().join(FILE), &self.file).expect("the directory is writable");
        }
        let notices = dir.path().join("notify");
        let notified = UnixDatagram::bind(&notices).expect("the socket path is short enough");
        notified
            .set_read_timeout(Some(POLL_INTERVAL))
            .expect("the timeout is not zero");
        let mut child = self.spawn(&kind.program(), dir.path(), &notices);
        let outcome = watch(&mut child, &notified);
        let _ = child.kill();
        let _ = child.wait();
        // Checks file permissions for Sternpost only, because etcd relies on the umask to protect
        // its `.snap` files.
        if kind == Kind::Sternpost {
            let readable = readable_by_others(dir.path());
            assert!(readable.is_empty(), "{}: {readable:?}", self.line);
        }
        let log = std::fs::read(dir.path().join("log")).unwrap_or_default();
        (outcome, String::from_utf8_lossy(&log).into_owned())
    }

    fn spawn(&self, program: &Path, dir: &Path, notices: &Path) -> Child {
        let words: Vec<&str> = self.line.split(' ').filter(|word| *word != "=").collect();
        let is_variable = |word: &&str| word.contains('=') && !word.starts_with('-');
        let count = words.iter().take_while(|word| is_variable(word)).count();
        let (variables, flags) = words.split_at(count);
        let log = std::fs::File::create(dir.join("log")).expect("the directory is writable");
        let mut command = Command::new(program);
        command
            .args(flags)
            .env_clear()
            .envs(variables.iter().filter_map(|word| word.split_once('=')))
            .env("NOTIFY_SOCKET", notices)
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        // SAFETY: the closure only makes system calls.
        unsafe {
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                libc::umask(0);
                Ok(())
            });
        }
        command.spawn().expect("the program is built")
    }
}

/// Waits for the outcome of a start. Both servers use systemd's notify protocol to report that they
/// are ready, whatever their log settings.
fn watch(child: &mut Child, notified: &UnixDatagram) -> Outcome {
    let deadline = Instant::now() + LIMIT;
    let mut notice = [0; 64];
    while Instant::now() < deadline {
        if notified.recv(&mut notice).is_ok() && notice.starts_with(b"READY=1") {
            return Outcome::Serves(listening(child.id()));
        }
        if let Some(status) = child.try_wait().expect("it is our child") {
            return Outcome::Ends(status.code().unwrap_or(-1));
        }
    }
    Outcome::Waits
}

/// The TCP addresses and socket files that have a listener in the network namespace of `process`.
fn listening(process: u32) -> BTreeSet<String> {
    let table = |name: &str| {
        let path = format!("/proc/{process}/net/{name}");
        let table = std::fs::read_to_string(path).unwrap_or_default();
        let rows: Vec<String> = table.lines().skip(1).map(str::to_owned).collect();
        rows
    };
    let tcp = ["tcp", "tcp6"].into_iter().flat_map(table);
    let tcp = tcp.filter_map(|row| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        (columns.get(3) == Some(&"0A")).then(|| address(columns[1]))?
    });
    let files = table("unix").into_iter().filter_map(|row| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        (columns.get(3) == Some(&"00010000")).then(|| columns.get(7).map(ToString::to_string))?
    });
    tcp.chain(files).collect()
}

/// Parses an address from `/proc/net/tcp`, which writes IP addresses as 32-bit words in native byte
/// order. For example, `0100007F:094B` is 127.0.0.1:2379.
fn address(text: &str) -> Option<String> {
    let (host, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let mut bytes = Vec::new();
    for at in (0..host.len()).step_by(8) {
        let word = u32::from_str_radix(host.get(at..at + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    if let Ok(four) = <[u8; 4]>::try_from(bytes.as_slice()) {
        return Some(format!("{}:{port}", Ipv4Addr::from(four)));
    }
    let sixteen = <[u8; 16]>::try_from(bytes.as_slice()).ok()?;
    Some(format!("[{}]:{port}", Ipv6Addr::from(sixteen)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_of_starts_is_parsed() {
        let starts = read("# x\n=\n! why\nA=1 --b\n  c: 1{CR}\n  d:\n    e: 2\n\n> so\n--f\n");
        let start = |line: &str, file: &str, differs: Option<&str>, says: Option<&str>| Start {
            line: line.to_owned(),
            file: file.to_owned(),
            differs: differs.map(str::to_owned),
            says: says.map(str::to_owned),
        };
        let expected = [
            start("=", "", None, None),
            start("A=1 --b", "c: 1\r\nd:\n  e: 2\n", Some("why"), None),
            start("--f", "", None, Some("so")),
        ];
        assert_eq!(starts, expected);
    }

    #[test]
    fn proc_net_addresses_are_parsed() {
        assert_eq!(address("0100007F:094B").as_deref(), Some("127.0.0.1:2379"));
        let any = "00000000000000000000000000000000:094C";
        assert_eq!(address(any).as_deref(), Some("[::]:2380"));
    }
}
