//! Hosts as operators set them up: with a system call filter, or with an old CPU model.

use std::fs;
use std::path::Path;
use sternpost_conformance::binaries;
use sternpost_conformance::command::run_with;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb as pb;

/// Runs a program under a filter that kills it at the system calls in the first argument.
const FILTER: &str = r#"
import ctypes, os, struct, sys
LOAD, IF_EQUAL, RETURN, KILL, ALLOW = 0x20, 0x15, 0x06, 0x80000000, 0x7FFF0000
steps = [(LOAD, 0, 0, 0)]
for number in sys.argv[1].split(","):
    steps += [(IF_EQUAL, 0, 1, int(number)), (RETURN, 0, 0, KILL)]
steps.append((RETURN, 0, 0, ALLOW))
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in steps))
prctl, NO_NEW_PRIVS, SECCOMP = ctypes.CDLL(None).prctl, 38, 22
assert prctl(NO_NEW_PRIVS, 1, 0, 0, 0) == 0
assert prctl(SECCOMP, 2, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0
os.execv(sys.argv[2], sys.argv[2:])
"#;

/// The filter is that of systemd's `SystemCallFilter=~@resources`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_survives_a_heavy_load_under_a_system_call_filter() {
    let forbidden = [
        libc::SYS_ioprio_set,
        libc::SYS_mbind,
        libc::SYS_sched_setaffinity,
        libc::SYS_sched_setattr,
        libc::SYS_sched_setparam,
        libc::SYS_sched_setscheduler,
        libc::SYS_set_mempolicy,
        libc::SYS_setpriority,
    ];
    let forbidden = forbidden.map(|it| it.to_string()).join(",");
    let filter = ["python3", "-c", FILTER, &forbidden].map(str::to_owned);
    let target = Plan::new(Kind::Sternpost).under(&filter).start();
    let client = target.client().await;
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..300 {
        let mut kv = client.kv.clone();
        writers.spawn(async move {
            for _ in 0..10 {
                let put = pb::PutRequest {
                    key: "key".into(),
                    ..Default::default()
                };
                kv.put(put).await.expect("the member is alive");
            }
        });
    }
    writers.join_all().await;
}

#[cfg(target_arch = "x86_64")]
#[test]
fn a_cpu_without_x86_64_v2_gets_an_explanation() {
    if std::process::Command::new("qemu-x86_64")
        .arg("--version")
        .output()
        .is_err()
    {
        return sternpost_conformance::skip("another CPU model needs qemu-user");
    }
    let server = binaries::sternpost().display().to_string();
    for (model, code) in [("kvm64", 1), ("Nehalem", 0)] {
        let words = ["-cpu", model, &server, "--version"];
        let output = run_with(Path::new("qemu-x86_64"), &words, &[]);
        assert_eq!(output.code, code, "{model}: {}", output.errors);
        assert_eq!(output.errors.contains("x86-64-v2"), code == 1, "{model}");
    }
}

#[test]
fn the_package_refuses_a_cpu_without_x86_64_v2() {
    let script = fs::read_to_string(binaries::root().join("deploy/debian/preinst"));
    let cpuinfo = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
    let script = script
        .expect("it is in the sources")
        .replace("/proc/cpuinfo", &cpuinfo.path().display().to_string());
    let kvm64 = "flags\t\t: fpu sse2 pni cx16 hypervisor";
    let nehalem = "flags\t\t: fpu pni ssse3 cx16 sse4_1 sse4_2 popcnt lahf_lm";
    for (architecture, flags, code) in [
        ("amd64", kvm64, 1),
        ("amd64", nehalem, 0),
        ("amd64", "", 0),
        ("arm64", kvm64, 0),
    ] {
        fs::write(&cpuinfo, flags).expect("the file is ours");
        let variables = [("DPKG_MAINTSCRIPT_ARCH", architecture.to_owned())];
        let words = ["-c", &script, "preinst", "upgrade"];
        let output = run_with(Path::new("sh"), &words, &variables);
        assert_eq!(
            output.code, code,
            "{architecture} {flags}: {}",
            output.errors
        );
    }
}
