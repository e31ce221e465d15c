//! Compiles the .proto files with protox, so that a build doesn't need protoc.

use prost::Message as _;
use std::{env, fs, path::PathBuf};

const FILES: [&str; 18] = [
    "proto/etcd/kv.proto",
    "proto/etcd/auth.proto",
    "proto/etcd/rpc.proto",
    "proto/etcd/v3lock.proto",
    "proto/etcd/v3election.proto",
    "proto/etcd/log.proto",
    "proto/etcd/rafthttp.proto",
    "proto/internal/archive.proto",
    "proto/internal/command.proto",
    "proto/internal/duties.proto",
    "proto/internal/inspect.proto",
    "proto/internal/join.proto",
    "proto/internal/limits.proto",
    "proto/internal/mixed.proto",
    "proto/internal/peer.proto",
    "proto/internal/raft.proto",
    "proto/internal/snapshot.proto",
    "proto/internal/state.proto",
];

/// Messages that contain a password, a password hash or a token.
const SECRET: [&str; 11] = [
    ".authpb.User",
    ".etcdlog.Authenticate",
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".sternpost.internal.AuthRows",
    ".sternpost.internal.Login",
    ".sternpost.internal.UserAdd",
    ".sternpost.internal.UserChangePassword",
    ".sternpost.internal.UserRecord",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto/etcd", "proto/internal"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    let grpc = env::var_os("CARGO_FEATURE_GRPC").is_some();
    tonic_prost_build::configure()
        .bytes(".")
        // Rare, and larger than the other payloads.
        .boxed(".sternpost.internal.LogEntry.payload.etcd_change")
        // These messages must not appear in logs: `src/secrets.rs` implements their `Debug`.
        .skip_debug(SECRET)
        .build_client(grpc)
        .build_server(grpc)
        .build_transport(grpc)
        .compile_fds(descriptors)?;
    Ok(())
}
