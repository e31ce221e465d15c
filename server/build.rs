//! Generates tonic's traits and servers for the client services. The messages come from the crate
//! `proto`, and are wrapped in the types of `src/rpc/codec.rs`. Also records the commit, and
//! selects the static C++ library.

#[path = "build/commit.rs"]
mod commit;
#[path = "build/libstdcxx.rs"]
mod libstdcxx;

use prost_build::{Config, Service, ServiceGenerator};

const DIRECTORIES: [&str; 3] = ["proto", "../proto/proto/etcd", "../proto/proto/internal"];
const FILES: [&str; 5] = [
    "rpc.proto",
    "v3lock.proto",
    "v3election.proto",
    "inspect.proto",
    "health.proto",
];
const PACKAGES: [&str; 6] = [
    "mvccpb",
    "authpb",
    "etcdserverpb",
    "v3lockpb",
    "v3electionpb",
    "sternpostpb",
];

/// tonic's generator, with wrapped message types.
struct WrappedMessages(Box<dyn ServiceGenerator>);

impl ServiceGenerator for WrappedMessages {
    fn generate(&mut self, mut service: Service, code: &mut String) {
        let wrap = |wrapper: &str, name: &str| {
            let module = if name.starts_with("::") {
                ""
            } else {
                "super::"
            };
            format!("crate::rpc::{wrapper}<{module}{name}>")
        };
        for method in &mut service.methods {
            method.input_type = wrap("Received", &method.input_type);
            method.output_type = wrap("Reply", &method.output_type);
        }
        self.0.generate(service, code);
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    commit::export();
    libstdcxx::link_statically()?;
    for directory in DIRECTORIES {
        println!("cargo:rerun-if-changed={directory}");
    }
    let tonic = tonic_prost_build::configure()
        .build_client(false)
        .use_arc_self(true)
        .codec_path("crate::rpc::Codec");
    let mut config = Config::new();
    config.service_generator(Box::new(WrappedMessages(tonic.service_generator())));
    for package in PACKAGES {
        config.extern_path(
            format!(".{package}"),
            format!("::sternpost_proto::{package}"),
        );
    }
    Ok(config.compile_fds(protox::compile(FILES, DIRECTORIES)?)?)
}
