//! The flags of the commands that build a data directory. They have the same meaning as for the
//! server that later runs on that directory.

use anyhow::{anyhow, bail};
use clap::Args;
use sternpost_config::{Config, EarlyExit};

/// The identity of the new member and its directories.
#[derive(Args, Debug, Default)]
pub struct MemberFlags {
    /// Name of the new member [default: default]
    #[arg(long)]
    pub name: Option<String>,
    /// Data directory to create; it must be absent, be empty, or hold the former `member` directory
    /// under another name [default: NAME.etcd]
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub data_dir: Option<String>,
    /// Directory for the raft log, to keep it outside the data directory
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub wal_dir: Option<String>,
    /// All members of the new cluster, as NAME=URL,... [default: this member alone]
    #[arg(long, value_name = "MEMBERS")]
    pub initial_cluster: Option<String>,
    /// Token that distinguishes clusters with the same URLs [default: etcd-cluster]
    #[arg(long, value_name = "TOKEN")]
    pub initial_cluster_token: Option<String>,
    /// URLs at which the other members reach this one. Without this flag, a single member uses the
    /// URLs that it advertises at its first start [default: http://localhost:2380]
    #[arg(long, value_name = "URLS")]
    pub initial_advertise_peer_urls: Option<String>,
}

impl MemberFlags {
    /// The configuration of a server with these flags.
    pub fn config(&self) -> anyhow::Result<Config> {
        if self.data_dir.is_none()
            && let Some(name) = self.name.as_deref().filter(|name| name.contains('/'))
        {
            bail!("the name {name:?} can't be used as a directory name: set --data-dir");
        }
        match sternpost_config::load(&self.arguments(), &[]) {
            Ok(loaded) => Ok(loaded.config),
            Err(EarlyExit::Print(text) | EarlyExit::Usage(text)) => Err(anyhow!(text)),
            Err(EarlyExit::Refuse { why, .. }) => {
                Err(anyhow!(why.field.map_or(why.text, |(_, value)| value)))
            }
        }
    }

    /// The flags that are set, as a command line has them.
    pub fn arguments(&self) -> Vec<String> {
        let flags = [
            ("name", &self.name),
            ("data-dir", &self.data_dir),
            ("wal-dir", &self.wal_dir),
            ("initial-cluster", &self.initial_cluster),
            ("initial-cluster-token", &self.initial_cluster_token),
            (
                "initial-advertise-peer-urls",
                &self.initial_advertise_peer_urls,
            ),
        ];
        let given = flags.iter().filter_map(|(name, value)| {
            let value = value.as_ref()?;
            Some(format!("--{name}={value}"))
        });
        given.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn named(name: &str) -> MemberFlags {
        MemberFlags {
            name: Some(name.to_owned()),
            ..MemberFlags::default()
        }
    }

    #[test]
    fn member_flags_are_parsed_like_server_flags() {
        let config = named("m1").config().unwrap();
        assert_eq!(config.data_dir, Path::new("m1.etcd"));
        assert_eq!(config.initial_cluster[0].name, "m1");
        let flags = MemberFlags {
            initial_cluster: Some("m1=".to_owned()),
            ..MemberFlags::default()
        };
        let refused = flags.config().unwrap_err().to_string();
        assert!(refused.contains("empty URL"), "{refused}");
    }

    #[test]
    fn name_with_a_slash_requires_data_dir() {
        let mut flags = named("../m1");
        assert!(
            flags
                .config()
                .unwrap_err()
                .to_string()
                .contains("--data-dir")
        );
        flags.data_dir = Some("d".to_owned());
        flags.config().unwrap();
    }
}
