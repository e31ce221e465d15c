//! Tests credentials, certificates and checksums against mocks of object stores and token services.
//! Each test runs in a network namespace that has only loopback, so it can't reach a real service.

mod mock;

use mock::Mock;
use std::{process::Command, time::Duration};
use sternpost_conformance::backup_tool::NO_FOLDER;
use sternpost_conformance::network::{Network, isolate_thread};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::tls::{authority::Subject, pki::Pki};
use sternpost_conformance::{binaries, wait};

const LIMIT: Duration = Duration::from_secs(60);
const S3: &str = "s3://b/etcd";
const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "dummy"),
    ("AWS_SECRET_ACCESS_KEY", "dummy"),
];

fn isolated(test: fn()) {
    let thread = std::thread::spawn(move || match isolate_thread() {
        Ok(()) => test(),
        Err(why) => Network::missing(&why),
    });
    thread.join().expect("the test passes");
}

/// Answers as a token service, and as an empty bucket that discards uploads.
fn empty_bucket(request: &str) -> (u16, &'static str) {
    if request.contains("/token") {
        (
            200,
            r#"{"access_token":"mocked","expires_in":3600,"expires_on":"9999999999"}"#,
        )
    } else if request.starts_with("GET /b/") {
        (404, "")
    } else {
        (200, "<R><Blobs/><UploadId>1</UploadId><ETag>e</ETag></R>")
    }
}

/// Runs `backup list` with no other variables than the given ones. The mocks' buckets are empty.
fn list(url: &str, variables: &[&[(&str, &str)]]) -> Result<(), String> {
    let mut command = Command::new(binaries::sternpost());
    command
        .args(["backup", "list", "--url", url])
        .env_clear()
        .envs(variables.concat());
    let output = command.output().expect("the program is built");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        !errors.contains("panic") && !errors.contains("dummy"),
        "{errors}"
    );
    let is_listed = output.status.success() || errors.contains(NO_FOLDER);
    is_listed.then_some(()).ok_or(errors)
}

#[track_caller]
fn assert_refused(result: Result<(), String>, cause: &str) {
    let error = result.expect_err(cause);
    assert!(error.contains(cause), "{error}");
}

fn profile(name: &str, key_id: &str) -> String {
    format!("[{name}]\naws_access_key_id={key_id}\naws_secret_access_key=dummy\n")
}

/// Starts a server that backs up to `store` with the keys in the file `credentials`.
fn server(store: &Mock, files: &Pki) -> Target {
    files.write("credentials", profile("default", "old"));
    let variables = [
        ("AWS_SHARED_CREDENTIALS_FILE", files.path("credentials")),
        ("AWS_PROFILE", "default".into()),
        ("AWS_ACCESS_KEY_ID", "".into()),
    ];
    Plan::new(Kind::Sternpost)
        .flag(&format!("--sternpost-backup-url={S3}"))
        .flag(&format!(
            "--sternpost-backup-s3-endpoint=http://{}",
            store.address
        ))
        .environment(
            variables
                .map(|(name, value)| (name.to_owned(), value))
                .into(),
        )
        .start()
}

#[test]
fn variables_are_trimmed_and_malformed_ones_are_named() {
    isolated(|| {
        let store = Mock::start(None, empty_bucket);
        let endpoint = format!("http://{}\n", store.address);
        let with = |url, name, value| {
            list(
                url,
                &[&KEYS, &[("AWS_ENDPOINT_URL", &endpoint), (name, value)]],
            )
        };
        assert_eq!(with(S3, "AWS_ACCESS_KEY_ID", "echoed\n"), Ok(()));
        assert!(store.last("Credential=echoed/").is_some());
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION"] {
            assert_refused(with(S3, name, "dummy\ndummy"), name);
        }
        for wrong in ["http://127.0.0.1:99999", "\"http://127.0.0.1\""] {
            assert_refused(with(S3, "AWS_ENDPOINT_URL", wrong), "the S3 endpoint");
        }
        assert_refused(with("s3://a b", "AWS_REGION", ""), "name of the bucket");
    });
}

#[test]
fn a_profile_gives_keys_and_region() {
    isolated(|| {
        let (store, files) = (Mock::start(None, empty_bucket), Pki::new());
        files.write(
            "credentials",
            profile("etcd", "a") + &profile("default", "b") + "region=first",
        );
        files.write(
            "config",
            "[default]\nregion=hidden\n[profile etcd]\nregion=second",
        );
        let [credentials, config] =
            ["credentials", "config"].map(|it| files.path(it).display().to_string());
        let endpoint = format!("http://{}", store.address);
        let common = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_SHARED_CREDENTIALS_FILE", &credentials),
            ("AWS_CONFIG_FILE", &config),
        ];
        for (variable, scope) in [
            (("AWS_PROFILE", ""), "/first/s3/"),
            (("AWS_PROFILE", "etcd"), "/second/s3/"),
            (("AWS_DEFAULT_REGION", "third"), "/third/s3/"),
        ] {
            assert_eq!(list(S3, &[&common, &[variable]]), Ok(()));
            assert!(store.last(scope).is_some(), "{scope}");
        }
        assert_refused(list(S3, &[&common, &[("AWS_PROFILE", "typo")]]), "typo");
    });
}

#[test]
fn a_profile_gives_the_endpoint() {
    isolated(|| {
        let (store, files) = (Mock::start(None, empty_bucket), Pki::new());
        files.write("credentials", profile("default", "profiled"));
        let config = format!("[default]\nendpoint_url = http://{}", store.address);
        files.write("config", config);
        let [credentials, config] =
            ["credentials", "config"].map(|it| files.path(it).display().to_string());
        let variables = [
            ("AWS_SHARED_CREDENTIALS_FILE", &*credentials),
            ("AWS_CONFIG_FILE", &*config),
        ];
        assert_eq!(list(S3, &[&variables]), Ok(()));
        assert!(store.last("Credential=profiled/").is_some());
    });
}

#[test]
fn a_private_ca_is_trusted_on_request() {
    isolated(|| {
        let pki = Pki::new();
        pki.write("bundle", pki.authority().certificate());
        let subject = Subject::member("store", &["127.0.0.1".to_owned()]);
        let store = Mock::start(Some(pki.authority().issue(&subject)), empty_bucket);
        let bundle = pki.path("bundle").display().to_string();
        let with = |name, file| {
            list(
                S3,
                &[&KEYS, &[("AWS_ENDPOINT_URL", &store.address), (name, file)]],
            )
        };
        assert_eq!(with("AWS_CA_BUNDLE", &*bundle), Ok(()));
        assert_eq!(with("SSL_CERT_FILE", &bundle), Ok(()));
        assert_refused(with("AWS_CA_BUNDLE", "/dev/null"), "no certificate");
        assert_refused(with("AWS_CA_BUNDLE", ""), "UnknownIssuer; name the file");
    });
}

#[test]
fn managed_identities_fetch_their_token_from_the_named_service() {
    isolated(|| {
        let [google, azure] = [(); 2].map(|()| Mock::start(None, empty_bucket));
        let url = format!("http://{}", google.address);
        let store = [("GOOGLE_BASE_URL", &*url), ("GOOGLE_ALLOW_HTTP", "true")];
        let service = ["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, &*google.address));
        assert_eq!(list("gs://b/etcd", &[&store, &service]), Ok(()));
        assert!(google.last("Bearer mocked").is_some());

        let url = format!("http://{}", azure.address);
        let store = [
            ("AZURE_STORAGE_ENDPOINT", &*url),
            ("AZURE_STORAGE_ACCOUNT_NAME", "account"),
        ];
        let tokens = format!("{url}/token");
        let service = [
            ("AZURE_MSI_ENDPOINT", &*tokens),
            ("AZURE_CLIENT_ID", "chosen"),
        ];
        assert_eq!(list("az://b/etcd", &[&store, &service]), Ok(()));
        assert!(azure.last("client_id=chosen").is_some() && azure.last("Bearer mocked").is_some());
    });
}

#[test]
fn a_running_server_uses_rotated_keys() {
    isolated(|| {
        let (store, files) = (Mock::start(None, empty_bucket), Pki::new());
        let _server = server(&store, &files);
        wait::until("an upload", LIMIT, || store.last("partNumber"));
        assert_eq!(store.last("x-amz-checksum-algorithm"), None);
        files.write("credentials", profile("default", "new"));
        // The server keeps trying, because the bucket has discarded the backup.
        wait::until("the new key", LIMIT, || store.last("Credential=new/"));
    });
}

#[test]
fn uploads_to_a_bucket_with_object_lock_have_checksums() {
    isolated(|| {
        let store = Mock::start(None, |request| {
            if request.starts_with("PUT") && !request.contains("x-amz-checksum-sha256") {
                (400, "<Error><Code>InvalidRequest</Code></Error>")
            } else if request.contains("x-amz-checksum-algorithm") {
                (200, "<R><UploadId>announced</UploadId></R>")
            } else {
                empty_bucket(request)
            }
        });
        let files = Pki::new();
        let _server = server(&store, &files);
        let part = wait::until("an upload", LIMIT, || store.last("partNumber"));
        assert!(
            part.contains("uploadId=announced") && part.contains("x-amz-checksum-sha256"),
            "{part}"
        );
    });
}

#[test]
fn old_backups_are_deleted_one_by_one_and_a_missing_key_is_no_error() {
    isolated(|| {
        let store = Mock::start(None, |request| match request.split(' ').next() {
            Some("GET") if request.contains("list-type") => (
                200,
                "<R><Contents><Key>etcd/00000000000000aa/Incr-00000001-00000002-1000</Key>\
                 <Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents></R>",
            ),
            Some("GET" | "DELETE") => (404, ""),
            _ => (400, ""),
        });
        let output = Command::new(binaries::sternpost())
            .args([
                "backup",
                "prune",
                "--url=s3://b/etcd",
                "--timeline=170",
                "--all",
            ])
            .env_clear()
            .envs(KEYS)
            .env("AWS_ENDPOINT_URL", format!("http://{}", store.address))
            .output();
        let output = output.expect("the program is built");
        assert!(output.status.success(), "{output:?}");
        assert!(
            store
                .last("DELETE /b/etcd/00000000000000aa/Incr-")
                .is_some()
        );
    });
}
