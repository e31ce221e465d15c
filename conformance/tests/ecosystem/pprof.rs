//! `go tool pprof`, which Go compiles on first use, fetches and opens a profile of a busy server.

use sternpost_conformance::command;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb::PutRequest;

#[tokio::test]
async fn go_tool_pprof_names_functions_of_rust_and_rocksdb() {
    pprof(&["-help"]);
    let target = Plan::new(Kind::Sternpost)
        .without_fsync()
        .flag("--enable-pprof=true")
        .start();
    let url = format!(
        "http://{}/debug/pprof/profile?seconds=15",
        target.endpoint()
    );
    let tool = std::thread::spawn(move || pprof(&["-top", "-cum", "-nodefraction=0", &url]));
    let mut kv = target.client().await.kv;
    while !tool.is_finished() {
        let put = PutRequest {
            key: "k".into(),
            ..Default::default()
        };
        kv.put(put).await.unwrap();
    }
    let top = tool.join().unwrap();
    for expected in ["Type: cpu", " sternpost_storage::", " rocksdb::DBImpl::"] {
        assert!(top.contains(expected), "no {expected:?} in:\n{top}");
    }
}

fn pprof(arguments: &[&str]) -> String {
    let downloads = tempfile::tempdir().expect("the temporary directory is writable");
    let variables = [("PPROF_TMPDIR", downloads.path().display().to_string())];
    let words = [&["tool", "pprof"], arguments].concat();
    let output = command::run_with("go".as_ref(), &words, &variables);
    assert_eq!(output.code, 0, "{}", output.errors);
    output.answer
}
