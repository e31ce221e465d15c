//! `version`: prints the versions.

use clap::Args;
use std::ffi::OsString;
use sternpost_config::version::{self, ETCD_VERSION};

/// Print the versions of etcdutl, of etcd's API and of Sternpost
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  {bin} version")]
pub struct Version {
    /// Additional arguments, which are ignored as in etcdutl.
    #[arg(hide = true)]
    _words: Vec<OsString>,
}

impl Version {
    /// Prints etcdutl's two lines, then Sternpost's version.
    pub fn run(&self) -> String {
        format!(
            "etcdutl version: {ETCD_VERSION}\nAPI version: 3.7\nSternpost version: {}\n",
            version::build()
        )
    }
}
