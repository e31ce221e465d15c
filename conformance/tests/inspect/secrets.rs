//! Plants a marker in each setting and each error that can hold a secret, and searches the log, the
//! audit log, the bundle, the HTTP pages, the traces and the console's responses for it.

use super::{LIMIT, bundle, etcdctl, put_all, server, sternpost};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::{fs, net::TcpListener, path::PathBuf, thread};
use sternpost_conformance::http::{self, Request};
use sternpost_conformance::network::{Network, isolate_thread};
use sternpost_conformance::target::Target;
use sternpost_conformance::{auth, binaries, collector::Collector, snapshots, tls::pki::Pki, wait};
use sternpost_conformance::{cluster::Addresses, process::Process};

const MARKER: &str = "MARK";
/// The URL and the variables for each kind of credential. `STORE` is the mock's address, and `PROFILE`
/// and `JWT` are files.
const STORES: [(&str, &str); 7] = [
    (
        "s3",
        "AWS_ENDPOINT_URL=http://STORE AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=MARKsecret AWS_SESSION_TOKEN=MARKsession",
    ),
    (
        "s3",
        "ETCD_STERNPOST_BACKUP_S3_ENDPOINT=http://u:MARK@STORE AWS_SHARED_CREDENTIALS_FILE=PROFILE",
    ),
    ("az", "AZURE_STORAGE_ACCOUNT_KEY=MARKMARK"),
    ("az", "AZURE_STORAGE_SAS_KEY=sv=1&sig=MARK%2Bsas"),
    (
        "az",
        "AZURE_AUTHORITY_HOST=http://STORE AZURE_TENANT_ID=t AZURE_CLIENT_ID=c AZURE_CLIENT_SECRET=MARK~client",
    ),
    (
        "az",
        "AZURE_AUTHORITY_HOST=http://STORE AZURE_TENANT_ID=t AZURE_CLIENT_ID=c AZURE_FEDERATED_TOKEN_FILE=JWT",
    ),
    (
        "gs",
        "GOOGLE_BASE_URL=http://STORE GOOGLE_ALLOW_HTTP=true GCE_METADATA_HOST=STORE GCE_METADATA_IP=STORE GOOGLE_BEARER_TOKEN=MARKbearer",
    ),
];

fn assert_hidden(text: &str, secret: &str) {
    assert_eq!(text.lines().find(|line| line.contains(secret)), None);
}

fn variables(line: &str) -> Vec<(String, PathBuf)> {
    let pairs = line.split_whitespace().filter_map(|it| it.split_once('='));
    pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

/// Everything that a member shows about itself.
fn outputs(target: &Target, token: &str) -> String {
    let host = target.endpoint();
    let mut all = bundle(&format!("--endpoints {host} --auth-jwt-token {token}"));
    assert!(all.contains("max_txn_ops: 128") && all.contains("etcd_server_has_leader 1"));
    for page in ["/metrics", "/debug/vars", "/health", "/readyz?verbose"] {
        all += &target.get(page).body;
    }
    for (method, body) in [
        ("Report", r#"{"details":true}"#),
        ("Usage", ""),
        ("Backups", ""),
    ] {
        let request = Request {
            host,
            method: "POST",
            path: &format!("/console/api/{method}"),
            headers: &[("Sternpost-Console", "1"), ("Authorization", token)],
            body,
        };
        let response = request
            .send(http::connect(host).expect("it connects"))
            .expect("it answers");
        assert!(![401, 403, 404].contains(&response.status), "{response:?}");
        all += &response.body;
    }
    all + &target.log_text()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_has_no_secrets() {
    let (files, collector) = (Pki::new(), Collector::start());
    files.write("password", "MARKroot");
    files.write("jwt", "MARKjwt");
    let url = format!("http://u:MARKurl@{}", Addresses::loopback().host(0));
    let target = server(&format!(
        "--log-level=debug --warning-unary-request-duration=1ns --bcrypt-cost=4 \
         --sternpost-console=read --initial-cluster-token MARKcluster \
         --discovery-user=u:MARKuser --discovery-password=MARKpassword \
         --advertise-client-urls={url}:1 --initial-advertise-peer-urls={url}:2 \
         --initial-cluster=default={url}:2 --listen-metrics-urls={url}:12381 \
         --sternpost-backup-s3-endpoint=u:MARKs3@localhost:1?MARKquery \
         --auth-token=jwt,sign-method=HS256,ttl=1h,other=MARKoption,priv-key={} {} {} {}",
        files.path("jwt").display(),
        files.flag("sternpost-root-password-file", "password"),
        files.flag("audit-log", "audit"),
        collector.flags(1_000_000).join(" "),
    ))
    .environment(variables(
        "ETCD_ROOT_PASSWORD=MARK ETCD_API_KEY=MARK ETCD_PROXY_URL=http://MARK@localhost \
         OTEL_EXPORTER_OTLP_HEADERS=authorization=MARKheader OTEL_BSP_SCHEDULE_DELAY=20",
    ))
    .start();
    let (client, endpoint) = (target.client().await, target.endpoint());
    for line in ["user add ann:MARKann", "put some-key MARKvalue"] {
        etcdctl(endpoint, &format!("--user=root:MARKroot {line}"));
    }
    for user in ["ann:MARKann", "root:MARKwrong"] {
        let output = sternpost(&format!(
            "doctor --debug --endpoints {endpoint} --user={user}"
        ));
        assert_eq!(output.code, 2);
        assert_hidden(&output.errors, MARKER);
    }
    let token = auth::log_in(&client, "root", "MARKroot")
        .await
        .expect("a token");
    let mut all = outputs(&target, &token);
    put_all(&client.with_token(&token), [("last-key", 1)]).await;
    all += &wait::until("traces and audit log are complete", LIMIT, || {
        let texts = [
            collector.text(),
            fs::read_to_string(files.path("audit")).ok()?,
        ];
        texts
            .iter()
            .all(|it| it.contains("KV/Txn"))
            .then(|| texts.concat())
    });
    assert!(all.contains("some-key"));
    for secret in [MARKER, &token, "$2a$", "$2b$"] {
        assert_hidden(&all, secret);
    }
}

/// Starts a store that refuses each request, and quotes the parts that have the marker.
fn quoting_store() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let serve = |stream: std::net::TcpStream| {
        let (mut stream, mut request) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut request)? > "\r\n".len() {}
        let length = request
            .lines()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        io::Read::read_exact(&mut stream, &mut body)?;
        request += &String::from_utf8_lossy(&body);
        let quoted = Vec::from_iter(request.lines().filter(|it| it.contains(MARKER))).join(" ");
        write!(
            stream.get_mut(),
            "HTTP/1.0 400 Mock\r\n\r\nRefusedByMock {quoted}"
        )
    };
    thread::spawn(move || {
        listener
            .incoming()
            .for_each(|stream| drop(stream.and_then(serve)))
    });
    address
}

#[test]
fn errors_of_object_stores_have_no_secrets() {
    if let Err(why) = isolate_thread() {
        return Network::missing(&why);
    }
    let (files, store) = (Pki::new(), quoting_store());
    files.write("jwt", "MARKfederated");
    files.write("profile", "[default]\naws_access_key_id=a\naws_secret_access_key=MARKkey\naws_session_token=MARKprofile");
    for (scheme, line) in STORES {
        let line =
            format!("{line} AZURE_STORAGE_ACCOUNT_NAME=a AZURE_STORAGE_ENDPOINT=http://STORE")
                .replace("STORE", &store)
                .replace("JWT", &files.path("jwt").to_string_lossy())
                .replace("PROFILE", &files.path("profile").to_string_lossy());
        let flags = format!(
            "--log-level=debug --sternpost-console=read --sternpost-backup-url={scheme}://b/e --sternpost-if-backups-exist=ignore"
        );
        let target = server(&flags).environment(variables(&line)).start();
        wait::until(&line, LIMIT, || target.log_text().find("RefusedByMock"));
        assert_hidden(&outputs(&target, "none"), MARKER);
    }
}

#[test]
fn discovery_and_the_collectors_address_leave_no_secrets() {
    let registry = server("").start();
    etcdctl(
        registry.endpoint(),
        "put /_etcd/registry/MARK/_config/size 1",
    );
    let (files, host) = (Pki::new(), Addresses::loopback().host(0));
    let line = format!(
        "--discovery-token=MARK --discovery-endpoints={0} --log-level=debug {1} \
         --enable-distributed-tracing --distributed-tracing-address=u:MARK@{0} \
         --listen-client-urls=http://u:MARK@{host}:12379 --advertise-client-urls=http://{host}:12379 \
         --listen-peer-urls=http://u:MARK@{host}:12380 --initial-advertise-peer-urls=http://{host}:12380",
        registry.endpoint(),
        files.flag("data-dir", "data"),
    );
    let flags = Vec::from_iter(line.split(' ').map(str::to_owned));
    let process = Process::start(&binaries::sternpost(), &flags, &[], &files.path("log"));
    assert!(process.wait_ready(LIMIT), "{}", process.tail());
    let content = bundle(&format!("--endpoints {host}:12379"));
    assert!(content.contains("discovery_token"));
    assert_hidden(
        &(content + &fs::read_to_string(files.path("log")).expect("it exists")),
        MARKER,
    );
}

/// Gives every flag in `--help` a URL with a password, as an argument and as a variable. Most
/// flags refuse it, and their errors quote the value.
#[test]
fn no_flag_repeats_the_password_of_a_url() {
    if let Err(why) = isolate_thread() {
        return Network::missing(&why);
    }
    let help = sternpost("--help").answer;
    let names = help
        .lines()
        .filter_map(|it| it.strip_prefix("  --")?.split([' ', '=', '[']).next());
    let names = Vec::from_iter(names.filter(|it| *it != "check-config"));
    assert!(names.len() > 100, "{help}");
    let url = "http://u:MARK@127.0.0.1:1";
    for name in names {
        let variable = format!("ETCD_{}", name.replace('-', "_").to_uppercase());
        for output in [
            sternpost(&format!("--check-config --{name}={url}")),
            snapshots::run_with(
                &binaries::sternpost(),
                &["--check-config"],
                &[(&variable, url.to_owned())],
            ),
        ] {
            assert_hidden(&(output.answer + &output.errors), MARKER);
        }
    }
}
