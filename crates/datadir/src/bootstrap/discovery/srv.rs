//! `--discovery-srv`: reads the initial members from a domain's SRV records.

use anyhow::{anyhow, bail};
use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
};
use sternpost_config::{Config, InitialPeer, Url, join_urls};
use sternpost_tls::dns::{self, SrvTarget};

/// Each peer URL scheme, with the SRV service name that lists the members using it.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

/// Finds the members in the SRV records of both names in `SERVICES`. This member recognizes its own
/// record because the target resolves to the address of one of its peer URLs. SRV records contain
/// no member names, so the other members get placeholder names.
pub fn find_members(config: &Config) -> anyhow::Result<Vec<InitialPeer>> {
    let own = own_addresses(config)?;
    let mut peers = Vec::new();
    let mut failures = Vec::new();
    for (scheme, service) in SERVICES {
        let record = record_name(service, &config.discovery_srv_name, &config.discovery_srv);
        let found = dns::lookup_srv(&record).map_err(anyhow::Error::from);
        let found =
            found.and_then(|targets| resolve_members(scheme, &targets, &own, config, peers.len()));
        match found {
            Ok(found) => {
                let urls: Vec<String> = found.iter().map(|one| one.url.to_string()).collect();
                tracing::info!(record, "found-cluster" = ?urls, "got bootstrap from DNS for etcd-server");
                peers.extend(found);
            }
            Err(why) => failures.push(why.to_string()),
        }
    }
    if peers.is_empty() {
        bail!(
            "--discovery-srv={}: failed to resolve during SRV discovery: {}",
            config.discovery_srv,
            failures.join("; ")
        );
    }
    if !peers.iter().any(|peer| peer.name == config.name) {
        bail!(
            "cannot find local etcd member {:?} in SRV records: none of them resolves to \
             --initial-advertise-peer-urls={}",
            config.name,
            join_urls(&config.initial_advertise_peer_urls)
        );
    }
    Ok(peers)
}

/// The client URLs in the SRV records of a domain, as etcdctl finds them.
pub fn client_urls(domain: &str, suffix: &str) -> anyhow::Result<Vec<String>> {
    let (mut urls, mut failures) = (Vec::new(), Vec::new());
    for (scheme, service) in [("https", "etcd-client-ssl"), ("http", "etcd-client")] {
        match dns::lookup_srv(&record_name(service, suffix, domain)) {
            Ok(targets) => urls.extend(
                targets
                    .iter()
                    .map(|it| format!("{scheme}://{}:{}", it.host, it.port)),
            ),
            Err(error) => failures.push(error.to_string()),
        }
    }
    if urls.is_empty() {
        Err(anyhow!(
            "--discovery-srv={domain}: found no SRV records: {}",
            failures.join("; ")
        ))
    } else {
        Ok(urls)
    }
}

fn record_name(service: &str, suffix: &str, domain: &str) -> String {
    let dash = if suffix.is_empty() { "" } else { "-" };
    format!("_{service}{dash}{suffix}._tcp.{domain}")
}

/// The addresses of this member's peer URLs, and whether they use TLS.
fn own_addresses(config: &Config) -> anyhow::Result<BTreeSet<(SocketAddr, bool)>> {
    let mut own = BTreeSet::new();
    for url in &config.initial_advertise_peer_urls {
        let addresses = url.authority.to_socket_addrs();
        let addresses =
            addresses.map_err(|error| anyhow!("--initial-advertise-peer-urls: {url}: {error}"))?;
        own.extend(addresses.map(|address| (address, url.scheme.is_tls())));
    }
    Ok(own)
}

/// Converts SRV targets to members. `known` is the number of members found so far. A target that
/// doesn't resolve is skipped; if all targets are skipped, the last error is returned.
fn resolve_members(
    scheme: &str,
    targets: &[SrvTarget],
    own: &BTreeSet<(SocketAddr, bool)>,
    config: &Config,
    known: usize,
) -> anyhow::Result<Vec<InitialPeer>> {
    let mut peers = Vec::new();
    let mut last = anyhow!("there are no SRV records");
    for target in targets {
        let text = format!("{scheme}://{}:{}", target.host, target.port);
        let url = Url::parse(&text).map_err(anyhow::Error::msg)?;
        let addresses = match (target.host.as_str(), target.port).to_socket_addrs() {
            Ok(addresses) => addresses,
            Err(error) => {
                last = unknown(&target.host, &error);
                tracing::warn!(
                    url = text,
                    error = %last,
                    "discovery: failed to resolve the host of an SRV record; skipping it"
                );
                continue;
            }
        };
        let at: Vec<SocketAddr> = addresses.collect();
        let is_own = own.iter().find(|(address, _)| at.contains(address));
        if is_own.is_some_and(|(_, is_tls)| *is_tls != url.scheme.is_tls()) {
            last = anyhow!(
                "{text} is this member, but its --initial-advertise-peer-urls={} has a different scheme",
                join_urls(&config.initial_advertise_peer_urls)
            );
            continue;
        }
        let name = match is_own {
            Some(_) => config.name.clone(),
            // Use a placeholder name. It can't collide with a real name, because names in
            // `--initial-cluster` can't contain `=`.
            None => format!("={}", known + peers.len()),
        };
        peers.push(InitialPeer { name, url });
    }
    if peers.is_empty() {
        return Err(last);
    }
    Ok(peers)
}

fn unknown(host: &str, error: &io::Error) -> anyhow::Error {
    anyhow!("lookup {host}: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(own: &str) -> Config {
        Config {
            name: "m1".to_owned(),
            initial_advertise_peer_urls: vec![Url::parse(own).unwrap()],
            ..Config::default()
        }
    }

    fn found(scheme: &str, hosts: &[&str], own: &str) -> anyhow::Result<Vec<(String, String)>> {
        let config = config(own);
        let targets: Vec<SrvTarget> = hosts
            .iter()
            .map(|host| SrvTarget {
                host: (*host).to_owned(),
                port: 2380,
            })
            .collect();
        let own = own_addresses(&config)?;
        let peers = resolve_members(scheme, &targets, &own, &config, 1)?;
        let pair = |peer: InitialPeer| (peer.name, peer.url.to_string());
        Ok(peers.into_iter().map(pair).collect())
    }

    #[test]
    fn a_member_finds_itself_by_its_address() {
        let all = found("http", &["127.0.0.2", "127.0.0.1"], "http://localhost:2380").unwrap();
        let pair = |name: &str, url: &str| (name.to_owned(), url.to_owned());
        assert_eq!(
            all,
            [
                pair("=1", "http://127.0.0.2:2380"),
                pair("m1", "http://127.0.0.1:2380")
            ]
        );
    }

    #[test]
    fn errors_name_the_cause() {
        let none = found("http", &[], "http://127.0.0.1:2380")
            .unwrap_err()
            .to_string();
        assert_eq!(none, "there are no SRV records");
        let other = found("https", &["127.0.0.1"], "http://127.0.0.1:2380")
            .unwrap_err()
            .to_string();
        assert!(other.contains("has a different scheme"), "{other}");
    }

    #[test]
    fn record_names_match_etcd() {
        let name = |suffix| record_name("etcd-server", suffix, "example.com");
        assert_eq!(name(""), "_etcd-server._tcp.example.com");
        assert_eq!(name("a"), "_etcd-server-a._tcp.example.com");
    }
}
