//! Compares lists of URLs by their addresses.

use anyhow::{anyhow, bail};
use std::{collections::BTreeSet, net::ToSocketAddrs as _};

/// Compares two lists, first as strings, then with all host names resolved.
pub(super) fn same_urls(one: &[String], other: &[String]) -> anyhow::Result<()> {
    if one.len() != other.len() {
        bail!("len({}) != len({})", quoted(one), quoted(other));
    }
    let sorted = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
    let resolved = |urls: &[String]| urls.iter().map(|url| resolve(url)).collect::<BTreeSet<_>>();
    let (mut one, mut other) = (sorted(one), sorted(other));
    if one != other {
        (one, other) = (
            resolved(&Vec::from_iter(one)),
            resolved(&Vec::from_iter(other)),
        );
    }
    match one.iter().zip(&other).find(|(one, other)| one != other) {
        Some((one, other)) => Err(anyhow!("resolved urls: {one:?} != {other:?}")),
        None => Ok(()),
    }
}

/// The URL with its host name resolved, if that is possible. As in etcd, `localhost` is not
/// resolved.
fn resolve(url: &str) -> String {
    let Some((scheme, authority)) = url.split_once("://") else {
        return url.to_owned();
    };
    let by_name = scheme.starts_with("http") && !authority.starts_with("localhost:");
    let mut found = by_name.then(|| authority.to_socket_addrs().ok()).flatten();
    match found.as_mut().and_then(Iterator::next) {
        Some(address) => format!("{scheme}://{address}"),
        None => url.to_owned(),
    }
}

fn quoted(urls: &[String]) -> String {
    let urls: Vec<String> = urls.iter().map(|url| format!("{url:?}")).collect();
    format!("[{}]", urls.join(" "))
}
