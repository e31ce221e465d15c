//! The texts of `--help` and `--version`.

use super::{
    features::GATES,
    flags::{FLAGS, Flag, Status},
};
use crate::{InMixedMode, version};
use std::fmt::Write as _;

const USAGE: &str = "\
Usage:
  sternpost [flags]                 start a server; without flags it stores its data in
                                    default.etcd and serves clients on http://localhost:2379
  sternpost --config-file <file>    start a server configured by a YAML or JSON file
  sternpost --check-config [flags]  check flags, variables, config file, certificates and the
                                    backup location without starting a server; the exit code is 0
                                    if they are valid
  sternpost --version               print the versions
  sternpost help                    list the other commands: snapshot, hashkv, defrag, check,
                                    migrate, backup, cluster, usage, top, limit, doctor and others

There are three ways to set an option:
  --data-dir=/var/lib/etcd          a flag; a single dash, or a space instead of =, also works
  ETCD_DATA_DIR=/var/lib/etcd       an environment variable; setting the flag too is an error
  data-dir: /var/lib/etcd           a key in the config file, which replaces etcd's flags and
                                    variables; --sternpost-* and --audit-log* still apply

To start the first member of a three-member cluster (the others differ in name and addresses):
  sternpost --name=m1 --data-dir=/var/lib/etcd \\
    --listen-peer-urls=http://10.0.0.1:2380 --initial-advertise-peer-urls=http://10.0.0.1:2380 \\
    --listen-client-urls=http://10.0.0.1:2379 --advertise-client-urls=http://10.0.0.1:2379 \\
    --initial-cluster=m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380

A cluster is in mixed mode while you switch it from etcd to Sternpost, one member at a time.
A flag marked [waits in mixed mode] takes effect only once that mode has ended.
A flag marked [ignored] is accepted, but only logs a warning.

SIGUSR1 sets the log level of a running server to debug. SIGUSR2 resets it to --log-level.
";

/// The text of `--help`: the usage, then every flag by section.
pub fn help() -> String {
    let mut text = USAGE.to_owned();
    let mut group = None;
    for flag in FLAGS.iter() {
        if group != Some(flag.group) {
            group = Some(flag.group);
            let _ = write!(text, "\n{}:\n", flag.group.heading());
        }
        let value = value(flag);
        let note = match flag.status {
            Status::Supported | Status::NotApplicable => {
                InMixedMode::note(&format!("--{}", flag.name))
            }
            Status::Ignored => " [ignored]",
        };
        let _ = write!(text, "  --{} {value}\n    {}{note}\n", flag.name, flag.help);
        if flag.name == "feature-gates" {
            for gate in &GATES {
                let (stage, on) = (gate.stage.label(), gate.default);
                let _ = writeln!(
                    text,
                    "      {}=true|false ({stage}, default {on})",
                    gate.name
                );
            }
        }
    }
    text
}

fn value(flag: &Flag) -> String {
    if flag.is_bool() {
        format!("'{}'", flag.default)
    } else {
        format!("'{}' ({})", flag.default, flag.placeholder)
    }
}

/// The text of `--version`: etcd's four lines, then Sternpost's version.
pub fn version() -> String {
    version::lines()
}
