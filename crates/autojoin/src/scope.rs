//! Tells the pods of one Kubernetes release from those of another.
//!
//! DNS caches outlive pods, so a release's name can resolve to a pod of another release. A pod of a
//! StatefulSet advertises the host `POD.SERVICE.NAMESPACE.svc…`, and this service and namespace are
//! its release's identity. Every version advertises its URLs, so the check holds during an upgrade.

use sternpost_config::{Config, Url};
use sternpost_proto::internal::PeerStatus;

/// The Kubernetes host names in a process's flags, each between dots.
#[derive(Debug)]
pub struct Scope(Vec<String>);

impl Scope {
    /// Takes the URLs that the process joins and advertises.
    pub fn new<'a>(urls: impl IntoIterator<Item = &'a Url>) -> Self {
        let hosts = urls.into_iter().map(|url| format!(".{}.", url.host()));
        Self(hosts.filter(|host| host.contains(".svc.")).collect())
    }

    /// The scope of a server.
    pub fn of(config: &Config) -> Self {
        let advertised = &config.initial_advertise_peer_urls;
        Self::new(config.sternpost_join.iter().chain(advertised))
    }

    /// Fails if `peer` is a pod of a service that the flags don't name.
    pub fn check(&self, peer: &PeerStatus) -> Result<(), String> {
        let mut pods = peer.peer_urls.iter().filter_map(|url| pod_at(url));
        let own = pods.find(|(name, _)| *name == peer.name);
        own.map_or(Ok(()), |pod| self.admit(pod))
    }

    /// Fails if `url` has the host name of such a pod.
    pub fn check_url(&self, url: &str) -> Result<(), String> {
        pod_at(url).map_or(Ok(()), |pod| self.admit(pod))
    }

    fn admit(&self, (name, service): (String, String)) -> Result<(), String> {
        if self.0.is_empty() || self.0.iter().any(|host| host.contains(&service)) {
            Ok(())
        } else {
            Err(format!(
                "{name}{} belongs to another release",
                service.trim_end_matches('.')
            ))
        }
    }
}

/// `POD` and `.SERVICE.NAMESPACE.svc.`, if `url` has the host name of a StatefulSet's pod.
fn pod_at(url: &str) -> Option<(String, String)> {
    let url = Url::parse(url).ok()?;
    let labels: Vec<&str> = url.host().split('.').collect();
    let [pod, service, namespace, "svc", ..] = labels[..] else {
        return None;
    };
    crate::size::ordinal(pod)?;
    Some((pod.to_owned(), format!(".{service}.{namespace}.svc.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_other_services_and_namespaces_are_refused() {
        for (join, host, is_admitted) in [
            ("ab.prod.svc.cluster.local", "m-0.ab.prod.svc", true),
            ("ab.prod.svc", "m-0.ab.prod.svc.cluster.local", true),
            ("ab.prod.svc", "m-0.b.prod.svc", false),
            ("ab.prod.svc", "m-0.ab.test.svc", false),
            ("ab.prod.svc", "192.0.2.1", true),
            ("etcd.example.org", "m-0.ab.prod.svc", true),
        ] {
            let scope = Scope::new([&Url::parse(&format!("http://{join}:2380")).unwrap()]);
            let peer = PeerStatus {
                name: "m-0".to_owned(),
                peer_urls: vec![format!("http://{host}:2380")],
                ..PeerStatus::default()
            };
            assert_eq!(scope.check(&peer).is_ok(), is_admitted, "{join}, {host}");
            assert_eq!(scope.check_url(&peer.peer_urls[0]).is_ok(), is_admitted);
        }
    }
}
