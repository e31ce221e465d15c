//! `--discovery-token`: the initial members of a new cluster register in another etcd cluster, the
//! discovery service.
//!
//! The operator first stores the cluster size in the key `/_etcd/registry/TOKEN/_config/size`. Each
//! member then writes a key below `/_etcd/registry/TOKEN/members/`, and waits until the number of
//! registered members reaches that size. If more members register, the cluster consists of those
//! that registered first. Keys and values have etcd's format, so that etcd and Sternpost members
//! can use the same service.

use super::super::ids;
use super::service::Service;
use anyhow::{anyhow, bail};
use std::{collections::BTreeSet, time::Duration};
use sternpost_config::{Config, InitialPeer, join_urls, names};
use sternpost_proto::mvccpb::KeyValue;
use tonic::Status;

/// The prefix of all discovery keys.
const PREFIX: &str = "/_etcd/registry";
/// The initial and the maximum retry backoff. The backoff doubles after each failed attempt.
const BACKOFF_RANGE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(64)];

/// Registers this member and waits until all members have registered.
pub fn join(config: &Config) -> anyhow::Result<Vec<InitialPeer>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let joined = runtime.block_on(async { Registry::new(config)?.join().await });
    joined.map_err(|why| anyhow!("--discovery-token: {why}"))
}

struct Registry<'a> {
    config: &'a Config,
    service: Service,
    /// The prefix of this cluster's keys.
    prefix: String,
    /// The key of this member.
    own: String,
}

/// The registered members at a revision, sorted by the time of their registration.
struct Registered {
    members: Vec<KeyValue>,
    revision: i64,
}

impl<'a> Registry<'a> {
    fn new(config: &'a Config) -> anyhow::Result<Self> {
        let token = &config.discovery_token;
        let urls: Vec<String> = config
            .initial_advertise_peer_urls
            .iter()
            .map(ToString::to_string)
            .collect();
        let prefix = format!("{PREFIX}/{token}");
        Ok(Self {
            config,
            service: Service::new(config)?,
            own: format!("{prefix}/members/{:x}", ids::member_id(&urls, token)),
            prefix,
        })
    }

    async fn join(&self) -> anyhow::Result<Vec<InitialPeer>> {
        let size = self.size().await?;
        self.check_not_full(&self.registered().await, size)?;
        self.register().await;
        loop {
            let found = self.registered().await;
            self.check_not_full(&found, size)?;
            if found.members.len() >= size {
                let peers = parse_members(&found.members[..size])?;
                tracing::info!(size, "found all needed peers from discovery service");
                return Ok(peers);
            }
            let count = found.members.len();
            tracing::info!(
                "clusterSize" = size,
                "found-peers" = count,
                "waiting for peers from discovery service"
            );
            self.wait_for_change(found.revision).await;
        }
    }

    /// The size of the cluster.
    async fn size(&self) -> anyhow::Result<usize> {
        let key = format!("{}/_config/size", self.prefix);
        let found = retry("reading the cluster's size", || {
            self.service.range(&key, "")
        })
        .await;
        let Some(found) = found.kvs.first() else {
            bail!(
                "discovery: size key not found: put the number of members into {key} of the discovery service first"
            );
        };
        let size = std::str::from_utf8(&found.value).ok();
        let size = size.and_then(|size| size.parse().ok());
        size.filter(|size| *size > 0)
            .ok_or_else(|| anyhow!("discovery: size key is bad: {key} must hold a positive number"))
    }

    async fn registered(&self) -> Registered {
        let [key, end] = self.members();
        let found = retry("listing members", || self.service.range(&key, &end)).await;
        let mut members = found.kvs;
        members.sort_by_key(|member| member.create_revision);
        Registered {
            members,
            revision: found.header.map_or(0, |header| header.revision),
        }
    }

    /// The key range that holds all members' registrations.
    fn members(&self) -> [String; 2] {
        // `0` is the character after `/`, so the range holds all keys with the prefix `members/`.
        ["/", "0"].map(|end| format!("{}/members{end}", self.prefix))
    }

    /// Fails if the cluster is full: `size` other members have registered before this one.
    fn check_not_full(&self, found: &Registered, size: usize) -> anyhow::Result<()> {
        let own = |member: &KeyValue| member.key == self.own.as_bytes();
        let rank = found.members.iter().position(own);
        if rank.unwrap_or(found.members.len()) < size {
            return Ok(());
        }
        Err(anyhow!(
            "discovery: cluster is full: {size} members have registered already. Do not reuse a \
             discovery token; generate a new one to bootstrap a cluster"
        ))
    }

    async fn register(&self) {
        let (name, urls) = (&self.config.name, &self.config.initial_advertise_peer_urls);
        let entries: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        let value = entries.join(",");
        retry("registering this member", || {
            self.service.put(&self.own, &value)
        })
        .await;
        tracing::info!(
            // The prefix contains the token.
            "memberKey" = self.own.strip_prefix(&self.prefix),
            "memberInfo" = value,
            "register member itself successfully"
        );
    }

    /// Waits until a member registers. Also returns if the connection fails, in which case the
    /// caller reads the keys again and retries.
    async fn wait_for_change(&self, since: i64) {
        let [key, end] = self.members();
        let watch = self.service.watch(&key, &end, since + 1).await;
        let Ok(mut changes) = watch else { return };
        while let Ok(Some(answer)) = changes.message().await {
            if !answer.events.is_empty() || answer.canceled {
                return;
            }
        }
    }
}

/// Retries until the call succeeds, because the service may start later than its clients.
async fn retry<T, F>(what: &str, attempt: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T, Status>>,
{
    let [mut backoff, longest] = BACKOFF_RANGE;
    loop {
        match attempt().await {
            Ok(answer) => return answer,
            Err(error) => {
                let error = format!("{:?}: {}", error.code(), error.message());
                tracing::warn!(reason = what, backoff = ?backoff, error, "retry connecting to discovery service");
            }
        }
        tokio::time::sleep(backoff).await;
        backoff = longest.min(backoff * 2);
    }
}

/// Parses the registered members. Each entry must describe exactly one member.
fn parse_members(entries: &[KeyValue]) -> anyhow::Result<Vec<InitialPeer>> {
    let mut all: Vec<InitialPeer> = Vec::new();
    let mut known = BTreeSet::new();
    for entry in entries {
        let key = String::from_utf8_lossy(&entry.key);
        let text = String::from_utf8_lossy(&entry.value);
        let peers = Config::parse_cluster(text.trim())
            .map_err(|why| anyhow!("discovery: invalid peer URL in {key}: {why}"))?;
        let [name] = names(&peers)[..] else {
            bail!("discovery: {key} does not describe exactly one member: {text:?}");
        };
        if !known.insert(name.to_owned()) {
            bail!(
                "discovery: two members have registered as {name:?}: give each its own --name, and use a new token"
            );
        }
        all.extend(peers);
    }
    tracing::info!(
        urls = join_urls(&all.iter().map(|one| one.url.clone()).collect::<Vec<_>>()),
        "discovery joined cluster successfully"
    );
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(value: &str) -> KeyValue {
        KeyValue {
            key: "/_etcd/registry/t/members/1".into(),
            value: value.to_owned().into(),
            ..KeyValue::default()
        }
    }

    #[test]
    fn members_are_read_as_they_have_registered() {
        let both = [entry("a=http://x:1,a=http://x:2"), entry("b=http://y:1\n")];
        assert_eq!(names(&parse_members(&both).unwrap()), ["a", "b"]);
    }

    #[test]
    fn invalid_registrations_are_refused() {
        for (value, why) in [
            ("a=http://y:1", "two members have registered as \"a\""),
            ("b=y", "invalid peer URL"),
            (
                "b=http://y:1,c=http://z:1",
                "does not describe exactly one member",
            ),
            ("", "does not describe exactly one member"),
        ] {
            let text = parse_members(&[entry("a=http://x:1"), entry(value)])
                .unwrap_err()
                .to_string();
            assert!(text.contains(why), "{value}: {text}");
        }
    }
}
