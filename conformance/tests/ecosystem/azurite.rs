//! Tests the server's backups, its archive and the `backup` commands against Azurite, Microsoft's
//! emulator of Azure Blob Storage. `make conformance` installs it from npm.

use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use std::{path::Path, time::Duration};
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{http, network, process::Process, wait};
use sternpost_proto::etcdserverpb as pb;

const LIMIT: Duration = Duration::from_secs(120);
/// Azurite's default address. It is free, because the test has a private network namespace.
const ADDRESS: &str = "127.0.0.1:10000";
const KEY: &str = "dummy";
const URL: &str = "az://backups/etcd";
/// With a value of 1 MB each, a snapshot takes more than one part of an upload.
const KEYS: u8 = 10;

fn start_azurite(dir: &Path) -> Process {
    let program = std::fs::canonicalize("reference/azurite/node_modules/.bin/azurite-blob");
    let program = program.expect("`npm ci` has run in conformance/reference/azurite");
    let flags = ["--disableTelemetry", "--inMemoryPersistence", "--silent"].map(str::to_owned);
    let accounts = format!("account:{}", BASE64_STANDARD.encode(KEY));
    let variables = [("AZURITE_ACCOUNTS".to_owned(), accounts.into())];
    let process = Process::start(&program, &flags, &variables, &dir.join("log"));
    wait::until("Azurite", LIMIT, || http::connect(ADDRESS).ok());
    process
}

fn create_container() {
    // A shared key signs the method, eleven standard headers, Azure's headers and the resource.
    let signed = format!(
        "PUT{}x-ms-version:2023-11-03\n/account/account/backups\nrestype:container",
        "\n".repeat(12)
    );
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, KEY.as_bytes()),
        signed.as_bytes(),
    );
    let authorization = format!("SharedKey account:{}", BASE64_STANDARD.encode(signature));
    let headers = [
        ("x-ms-version", "2023-11-03"),
        ("Authorization", &authorization),
    ];
    let response = http::request_with(
        ADDRESS,
        "PUT",
        "/account/backups?restype=container",
        &headers,
        "",
    );
    let response = response.expect("Azurite answers");
    assert_eq!(response.status, 201, "{}", response.body);
}

async fn hash(target: &Target) -> u32 {
    let request = pb::HashKvRequest { revision: 0 };
    let hash = target.client().await.maintenance.hash_kv(request).await;
    hash.expect("the server hashes").into_inner().hash
}

#[tokio::test]
async fn backups_in_azure_blob_storage() {
    network::isolate_thread().expect("the test runs as root");
    let dir = tempfile::tempdir().unwrap();
    let _azurite = start_azurite(dir.path());
    let variables = [
        ("AZURE_STORAGE_ACCOUNT_NAME", "account".to_owned()),
        ("AZURE_STORAGE_ACCOUNT_KEY", BASE64_STANDARD.encode(KEY)),
        (
            "AZURE_STORAGE_ENDPOINT",
            format!("http://{ADDRESS}/account"),
        ),
    ];
    let tool = BackupTool {
        variables: variables.to_vec(),
    };
    let missing = tool.fails(&["backup", "list", "--url", URL]);
    assert!(missing.contains("create the container"), "{missing}");
    create_container();

    let mut source = Plan::new(Kind::Sternpost)
        .flag(&format!("--sternpost-backup-url={URL}"))
        .flag("--sternpost-backup-archive-interval=1s")
        .environment(
            variables
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
        )
        .start();
    let first = wait::until("the first backup", LIMIT, || {
        tool.names(URL).into_iter().next()
    });
    for key in 0..KEYS {
        let put = pb::PutRequest {
            key: vec![key].into(),
            value: vec![key; 1_000_000].into(),
            ..Default::default()
        };
        source.client().await.kv.put(put).await.unwrap();
    }
    let archived = format!("sternpost_backup_archived_revision {}\n", KEYS + 1);
    wait::until("the archive", LIMIT, || {
        source.get("/metrics").body.find(&archived)
    });
    let expected = hash(&source).await;
    assert_eq!(hash(&tool.restore(URL, &[]).target).await, expected);

    tool.done(&[
        "backup",
        "save",
        "--url",
        URL,
        "--endpoints",
        source.endpoint(),
    ]);
    source.kill();
    tool.done(&["backup", "prune", "--url", URL, "--keep", "1"]);
    assert!(!tool.names(URL).contains(&first));
    tool.done(&["backup", "verify", "--url", URL]);
    assert_eq!(hash(&tool.restore(URL, &[]).target).await, expected);
}
