//! A real object store for tests: SeaweedFS, which speaks S3.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::binaries;
use crate::cluster::Addresses;
use crate::{http, wait};
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit for a start, which takes three seconds on an idle machine.
const START_LIMIT: Duration = Duration::from_secs(20);
/// Maximum number of attempts to start SeaweedFS. Version 4.18 sometimes never answers if it
/// receives its first request too early in its startup.
const START_TRIES: usize = 6;
/// Time limit for a response to a readiness check during startup.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between two readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// SeaweedFS's services, each with the first port of its port range. Instances need different ports
/// even on different addresses: SeaweedFS names its Unix sockets in `/tmp` after the ports, and
/// would otherwise connect to the sockets of another instance.
const SERVICES: [(&str, u16); 4] = [
    ("master", 20_000),
    ("volume", 21_000),
    (FILER, 22_000),
    (S3, 23_000),
];
/// SeaweedFS's file service, which stores each bucket as a directory.
const FILER: &str = "filer";
const S3: &str = "s3";
/// The size of each service's port range.
const PORTS: u16 = 1000;
/// The secret key of the only user.
pub const SECRET: &str = "conformance-s3-secret";
const ACCESS: &str = "conformance-s3-access";

/// A running store. Dropping it kills the process.
pub struct ObjectStore {
    process: Child,
    host: String,
    /// The offset of this instance's ports within each service's port range.
    number: u16,
    /// Keeps other tests from using `number`.
    _lock: File,
    dir: TempDir,
}

impl ObjectStore {
    /// Starts the store with an empty bucket. If SeaweedFS is not installed, prints a message and
    /// returns `None`.
    ///
    /// # Panics
    /// When SeaweedFS does not start.
    #[must_use]
    pub fn start(bucket: &str) -> Option<Self> {
        let Some(program) = binaries::installed("weed") else {
            crate::skip("SeaweedFS is missing: run `make reference`");
            return None;
        };
        for _ in 0..START_TRIES {
            match Self::try_start(&program) {
                Ok(store) => {
                    let filer = store.endpoint(FILER);
                    wait::until("the bucket is created", START_LIMIT, || {
                        let path = format!("/buckets/{bucket}/");
                        let created = http::request(&filer, "POST", &path, "").ok()?;
                        (created.status == 201).then_some(())
                    });
                    return Some(store);
                }
                Err(log) => println!("SeaweedFS did not start: {log}"),
            }
        }
        panic!("SeaweedFS did not start in {START_TRIES} attempts");
    }

    /// Starts the process and waits until it answers. If it never answers, returns its log as the
    /// error.
    fn try_start(program: &Path) -> Result<Self, String> {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let (users, log) = (dir.path().join("s3.json"), dir.path().join("log"));
        let user = format!(
            r#"{{"identities":[{{"name":"backup","credentials":[{{"accessKey":"{ACCESS}","secretKey":"{SECRET}"}}],"actions":["Admin","Read","Write","List"]}}]}}"#
        );
        std::fs::write(&users, user).expect("the directory is new");
        let host = Addresses::loopback().host(0);
        let (number, lock) = reserve_number();
        let mut command = Command::new(program);
        command
            .arg("server")
            .arg(format!("-ip={host}"))
            .arg(format!("-ip.bind={host}"))
            .arg(format!("-dir={}", dir.path().display()))
            .args(SERVICES.map(|(name, first)| format!("-{name}.port={}", first + number)))
            .args(["-s3", "-master.volumeSizeLimitMB=100", "-volume.max=20"])
            .arg(format!("-s3.config={}", users.display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).expect("the directory is new"));
        // SAFETY: the closure only makes a system call.
        unsafe {
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                Ok(())
            });
        }
        let process = command.spawn().expect("the program can be executed");
        let mut store = Self {
            process,
            host,
            number,
            _lock: lock,
            dir,
        };
        let deadline = Instant::now() + START_LIMIT;
        let address = store.address();
        // The request has no credentials, so a store that is ready answers 403.
        loop {
            let answer = status(&address);
            if matches!(answer, Ok(403)) {
                return Ok(store);
            }
            let has_ended = store
                .process
                .try_wait()
                .is_ok_and(|status| status.is_some());
            if has_ended || Instant::now() > deadline {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                return Err(format!("{log}\nthe last answer was {answer:?}"));
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// `host:port` of the S3 service.
    #[must_use]
    pub fn address(&self) -> String {
        self.endpoint(S3)
    }

    fn endpoint(&self, service: &str) -> String {
        let first = SERVICES.iter().find(|(name, _)| *name == service);
        let port = first.map_or(0, |(_, first)| first + self.number);
        format!("{}:{port}", self.host)
    }

    /// The environment variables for a server that reaches the store at `address`. The credentials
    /// are passed in a file.
    ///
    /// # Panics
    /// When the file can't be written.
    #[must_use]
    pub fn server_variables(&self, address: &str) -> Vec<(String, PathBuf)> {
        let file = self.dir.path().join("credentials");
        let keys =
            format!("[default]\naws_access_key_id = {ACCESS}\naws_secret_access_key = {SECRET}\n");
        std::fs::write(&file, keys).expect("the directory is ours");
        let endpoint = format!("http://{address}");
        vec![
            ("AWS_SHARED_CREDENTIALS_FILE".to_owned(), file),
            (
                "ETCD_STERNPOST_BACKUP_S3_ENDPOINT".to_owned(),
                endpoint.into(),
            ),
        ]
    }

    /// The variables with which S3 clients find the store.
    #[must_use]
    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address())),
            ("AWS_ACCESS_KEY_ID", ACCESS.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
        ]
    }
}

/// A port offset that no other instance on this machine has, as long as the returned file is open.
fn reserve_number() -> (u16, File) {
    let reserve = |number| {
        let file = File::create(format!("/tmp/sternpost-object-store-{number}.lock")).ok()?;
        file.try_lock().ok().map(|()| (number, file))
    };
    (0..PORTS).find_map(reserve).expect("a number is free")
}

/// Requests the list of buckets without credentials, and returns the HTTP status.
fn status(address: &str) -> io::Result<u16> {
    let stream = http::connect(address)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let request = http::Request {
        host: address,
        method: "GET",
        path: "/",
        headers: &[],
        body: "",
    };
    Ok(request.send(stream)?.status)
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn running_instances_have_different_numbers() {
        let [first, second] = [(); 2].map(|()| super::reserve_number());
        assert_ne!(first.0, second.0);
    }
}
