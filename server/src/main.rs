//! Entry point of the `sternpost` process: picks the role (server, offline tool) and starts it.
//!
//! Every subsystem is a module here. `serve` wires the server together.

mod actor;
mod admission;
mod allocator;
mod api;
mod audit;
mod backup;
mod cluster;
mod error;
#[cfg(feature = "testing")]
mod failpoints;
mod gateway;
mod glibc;
mod http;
mod lease;
mod listener_service;
mod member;
mod memory;
mod peer;
mod read;
mod recovery;
mod reference;
mod rpc;
mod serve;
mod services;
mod snapshot_stream;
#[cfg(test)]
mod testing;
mod transport;
mod watch;
mod write;

use std::{env, ffi::OsString};
use sternpost_cli as cli;

#[cfg(all(feature = "testing", not(debug_assertions)))]
compile_error!("release builds must not contain failpoints: disable the feature `testing`");

fn main() {
    sternpost_config::version::set_commit(env!("STERNPOST_COMMIT"));
    let mut arguments = env::args_os();
    let program = arguments.next().unwrap_or_default();
    let arguments: Vec<OsString> = arguments.collect();
    let code = match cli::role(&program, arguments.first().map(OsString::as_os_str)) {
        cli::Role::Server if arguments == ["print-reference"] => return reference::print(),
        cli::Role::Server => {
            let text = |argument: &OsString| argument.to_string_lossy().into_owned();
            let arguments: Vec<String> = arguments.iter().map(text).collect();
            serve::run(&text(&program), &arguments)
        }
        cli::Role::Tool(name) => cli::run(name, arguments),
        cli::Role::Proxy => {
            eprintln!(
                "etcd's gateway and grpc-proxy are not part of this server: see docs/reference/compat.md"
            );
            2
        }
    };
    std::process::exit(code);
}
