//! Derives a member's name and URLs from its host, so that all members can have the same flags.

use anyhow::{Context as _, anyhow};
use std::{
    fs,
    net::{IpAddr, SocketAddr},
};
use sternpost_config::{Config, Url};

const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// Fills in `--name` and the advertised URLs if they are left at their defaults. `host` is this
/// host's IP address on the default route.
pub fn complete(config: &mut Config, host: Option<IpAddr>) -> anyhow::Result<()> {
    let defaults = Config::default();
    if config.name == defaults.name || config.name.is_empty() {
        let name = fs::read_to_string(HOST_NAME);
        let name = name.map_err(|error| anyhow!("{HOST_NAME}: {error}: set --name"))?;
        name.trim().clone_into(&mut config.name);
    }
    if config.initial_advertise_peer_urls == defaults.initial_advertise_peer_urls {
        let url = reachable(&config.listen_peer_urls, host).context(
            "--sternpost-join needs an address that other members can reach: set --listen-peer-urls=http://0.0.0.0:2380, \
             and also --initial-advertise-peer-urls if there is no default route",
        )?;
        config.initial_advertise_peer_urls = vec![url];
    }
    if config.advertise_client_urls == defaults.advertise_client_urls
        && let Some(url) = reachable(&config.listen_client_urls, host)
    {
        config.advertise_client_urls = vec![url];
    }
    Ok(())
}

/// Returns a URL at which other processes can reach one of the listeners. Only listeners with an IP
/// address are considered, and non-loopback addresses are preferred.
fn reachable(listeners: &[Url], host: Option<IpAddr>) -> Option<Url> {
    let urls = listeners.iter().filter_map(|url| {
        let bound: IpAddr = url.host().parse().ok()?;
        let ip = if bound.is_unspecified() { host? } else { bound };
        Some((ip.is_loopback(), url.at(SocketAddr::new(ip, url.port()))))
    });
    urls.min().map(|(_, url)| url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_urls_follow_the_listeners() {
        let url = |text| Url::parse(text).unwrap();
        let host = "192.0.2.7".parse().ok();
        let mut config = Config::default();
        assert!(
            complete(&mut config, host)
                .unwrap_err()
                .to_string()
                .contains("--listen-peer-urls")
        );
        config.listen_peer_urls = vec![url("https://0.0.0.0:7380")];
        config.listen_client_urls = vec![url("http://127.0.0.1:1"), url("http://192.0.2.8:1")];
        complete(&mut config, host).unwrap();
        assert_eq!(
            config.initial_advertise_peer_urls,
            [url("https://192.0.2.7:7380")]
        );
        assert_eq!(config.advertise_client_urls, [url("http://192.0.2.8:1")]);
    }
}
