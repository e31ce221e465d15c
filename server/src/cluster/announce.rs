//! Each probe says where its caller listens, so that a member that has moved can be called back
//! before DNS or the member list knows its address.

use std::net::{IpAddr, SocketAddr};
use sternpost_config::Url;
use tonic::metadata::MetadataMap;

/// The metadata key, with one `address:port` in each value.
const LISTENS: &str = "sternpost-listens";
/// The maximum number of addresses that are kept for a member.
const ADDRESSES_MAX: usize = 4;

/// Adds the addresses of `--listen-peer-urls` to a call.
pub fn write(listeners: &[Url], metadata: &mut MetadataMap) {
    let on_tcp = listeners.iter().filter(|url| !url.scheme.is_file());
    for value in on_tcp.filter_map(|url| url.authority.parse().ok()) {
        metadata.append(LISTENS, value);
    }
}

/// The caller's listeners on the address that its call came from. A caller can't make this member
/// dial another host, or use another network than the caller does.
pub fn read(metadata: &MetadataMap, source: IpAddr) -> Vec<SocketAddr> {
    let source = source.to_canonical();
    let values = metadata.get_all(LISTENS).into_iter();
    let listeners = values.filter_map(|value| value.to_str().ok()?.parse::<SocketAddr>().ok());
    let at_source = listeners.filter_map(|listener| match listener.ip() {
        ip if ip.is_unspecified() || ip == source => Some((source, listener.port()).into()),
        ip => (ip.is_loopback() && source.is_loopback()).then_some(listener),
    });
    at_source.take(ADDRESSES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_on_the_calling_host_count() {
        let listeners = [
            "0.0.0.0:1",
            "192.0.2.1:2",
            "192.0.2.9:3",
            "127.0.0.5:4",
            "localhost:5",
        ];
        let urls = listeners.map(|it| Url::parse(&format!("http://{it}")).unwrap());
        let mut metadata = MetadataMap::new();
        write(&urls, &mut metadata);
        let from = |source: &str| format!("{:?}", read(&metadata, source.parse().unwrap()));
        assert_eq!(from("::ffff:192.0.2.1"), "[192.0.2.1:1, 192.0.2.1:2]");
        assert_eq!(from("127.0.0.1"), "[127.0.0.1:1, 127.0.0.5:4]");
    }
}
