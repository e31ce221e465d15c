//! Runs the real `kube-apiserver` with Sternpost or etcd as its store.

use crate::binaries;
use crate::http::Request;
use crate::port::ReservedPort;
use crate::process::Process;
use crate::tls::authority::{Key, Subject};
use crate::tls::credentials::{Credentials, Stream};
use crate::tls::pki::Pki;
use crate::wait;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Time limit for startup. The API server writes its default roles and other objects before it is
/// ready.
const START_LIMIT: Duration = Duration::from_secs(180);
const HOST: &str = "127.0.0.1";
/// The bearer token of an administrator.
pub const TOKEN: &str = "conformance";

/// A running API server.
pub struct ApiServer {
    process: Process,
    endpoint: String,
    files: Pki,
    credentials: Credentials,
}

impl ApiServer {
    /// Starts the API server with additional flags, which must include those for its store.
    ///
    /// # Panics
    /// When the API server does not become ready.
    #[must_use]
    pub fn start(more: &[String]) -> Self {
        let files = Pki::new();
        files.issue("server", &Subject::member("kube-apiserver", &[HOST.into()]));
        files.write("accounts.key", Key::Rsa.generate().serialize_pem());
        files.write(
            "tokens.csv",
            format!("{TOKEN},conformance,0,system:masters\n"),
        );
        let port = ReservedPort::on(HOST);
        let mut flags = vec![
            format!("--bind-address={HOST}"),
            format!("--advertise-address={HOST}"),
            format!("--secure-port={}", port.number()),
            files.flag("tls-cert-file", "server.crt"),
            files.flag("tls-private-key-file", "server.key"),
            files.flag("token-auth-file", "tokens.csv"),
            files.flag("service-account-key-file", "accounts.key"),
            files.flag("service-account-signing-key-file", "accounts.key"),
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
            "--service-cluster-ip-range=10.96.0.0/12".to_owned(),
            "--authorization-mode=Node,RBAC".to_owned(),
            // The API server listens on a loopback address, which it can't publish as the endpoint
            // of the `kubernetes` service.
            "--endpoint-reconciler-type=none".to_owned(),
        ];
        flags.extend_from_slice(more);
        let program = binaries::kube_apiserver();
        let process = Process::start(&program, &flags, &[], &files.path("log"));
        let credentials = Credentials::secured(&[files.authority().certificate()], None);
        let server = Self {
            process,
            endpoint: port.endpoint(),
            files,
            credentials: credentials.with_token(&format!("Bearer {TOKEN}")),
        };
        server.wait_ready();
        server
    }

    fn wait_ready(&self) {
        let begun = Instant::now();
        wait::until("the API server is ready", START_LIMIT, || {
            assert!(!self.process.has_ended(), "the API server has ended");
            self.get("/readyz").filter(|body| body == "ok")
        });
        println!("the API server is ready after {:.1?}", begun.elapsed());
    }

    /// The body of a successful GET request.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<String> {
        let answer = self.credentials.get(&self.endpoint, path).ok()?;
        (answer.status == 200).then_some(answer.body)
    }

    /// Lists objects. Like client-go, asks again after status 429, which the API server sends while
    /// it refills its watch cache, for example after a watch has resumed at a compacted revision.
    ///
    /// # Panics
    /// On any other error, or when the cache doesn't become ready.
    #[must_use]
    pub fn list(&self, path: &str) -> String {
        let answer = wait::until("the watch cache is ready", START_LIMIT, || {
            let answer = self.credentials.get(&self.endpoint, path);
            let answer = answer.expect("the API server responds");
            (answer.status != 429).then_some(answer)
        });
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.body
    }

    /// Creates an object from its JSON.
    ///
    /// # Panics
    /// When the API server refuses.
    pub fn create(&self, path: &str, body: &str) {
        self.try_create(path, body).expect("the object is created");
    }

    /// Like [`Self::create`].
    ///
    /// # Errors
    /// When the API server refuses or doesn't respond.
    pub fn try_create(&self, path: &str, body: &str) -> Result<(), String> {
        self.send("POST", path, body, 201)
    }

    /// Deletes an object.
    ///
    /// # Panics
    /// When the API server refuses.
    pub fn delete(&self, path: &str) {
        self.send("DELETE", path, "{}", 200)
            .expect("the object is deleted");
    }

    fn send(&self, method: &str, path: &str, body: &str, expected: u16) -> Result<(), String> {
        let bearer = format!("Bearer {TOKEN}");
        let headers = &[
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/json"),
        ];
        let request = Request {
            host: &self.endpoint,
            method,
            path,
            headers,
            body,
        };
        let answer = self
            .credentials
            .open(&self.endpoint)
            .and_then(|stream| request.send(stream));
        let answer = answer.map_err(|error| error.to_string())?;
        (answer.status == expected).then_some(()).ok_or(answer.body)
    }

    /// The process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The major and minor version, such as `1.37`.
    ///
    /// # Panics
    /// When the API server doesn't report it.
    #[must_use]
    pub fn version(&self) -> String {
        let body = self.get("/version").expect("the API server responds");
        let fields: serde_json::Value = serde_json::from_str(&body).expect("it is JSON");
        let part = |name| fields[name].as_str().expect("it has a version");
        format!("{}.{}", part("major"), part("minor"))
    }

    /// Opens a TLS connection for HTTP/2.
    ///
    /// # Panics
    /// When the connection fails.
    pub async fn dial(&self) -> Stream {
        let stream = self.credentials.dial(&self.endpoint).await;
        stream.expect("the API server accepts connections")
    }

    /// Environment variables with which a client finds and uses this server.
    #[must_use]
    pub fn variables(&self) -> [(&'static str, PathBuf); 3] {
        [
            (
                "KUBERNETES_URL",
                self.credentials.url(&self.endpoint).into(),
            ),
            ("KUBERNETES_CA", self.files.path("ca.crt")),
            ("KUBERNETES_TOKEN", TOKEN.into()),
        ]
    }
}
