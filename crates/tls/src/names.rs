//! Reads the names in a certificate, and matches a host against them by the rules of Go's
//! `VerifyHostname`. The certificates of existing etcd clusters rely on these rules.

use super::x509::{Certificate, address_of};
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;

/// The names of a certificate's subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// The last common name of the subject; empty if there is none.
    pub common: String,
    /// DNS names. The first label may be a wildcard.
    pub hosts: Vec<String>,
    /// IP addresses. IPv4-mapped IPv6 addresses are stored as IPv4.
    pub addresses: Vec<IpAddr>,
}

impl Names {
    /// The names of a certificate; `None` if it is malformed.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = Certificate::read(certificate).ok()?;
        let others = certificate.extensions.names.unwrap_or_default();
        let addresses = others
            .addresses
            .iter()
            .filter_map(|bytes| address_of(bytes));
        Some(Self {
            common: certificate.common_name,
            hosts: others.hosts.iter().copied().map(str::to_owned).collect(),
            addresses: addresses.map(|address| address.to_canonical()).collect(),
        })
    }

    /// Whether the certificate is valid for this host or address.
    pub fn include(&self, host: &str) -> bool {
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        if let Ok(address) = bare.unwrap_or(host).parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        self.hosts.iter().any(|name| matches_host(name, host))
    }
}

/// Compares a DNS name with a host. A wildcard matches only the leftmost label. If either name
/// isn't a valid host name, the two are compared literally, ignoring case.
fn matches_host(name: &str, host: &str) -> bool {
    let whole = host.strip_suffix('.').unwrap_or(host);
    if !(is_host(whole, false) && is_host(name, true)) {
        return !["", "."].contains(&host) && name.eq_ignore_ascii_case(host);
    }
    match name.strip_prefix("*.") {
        Some(rest) => whole
            .split_once('.')
            .is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(rest)),
        None => name.eq_ignore_ascii_case(whole),
    }
}

fn is_host(name: &str, may_have_star: bool) -> bool {
    let labels = match name.strip_prefix("*.") {
        Some(rest) if may_have_star => rest,
        _ => name,
    };
    // Underscores aren't valid in host names, but common.
    let is_letter = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    labels
        .split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && label.chars().all(is_letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_compared_as_in_go() {
        let table = [
            ("a.example", "a.example", true),
            ("A.Example", "a.eXample", true),
            ("a.example", "a.example.", true),
            ("a.example", "b.a.example", false),
            ("*.example", "a.example", true),
            ("*.example", "a.b.example", false),
            ("*.example", "example", false),
            ("a.*.example", "a.b.example", false),
            ("a*.example", "ab.example", false),
            ("*", "a", false),
            ("my_host", "my_host", true),
            ("*.a_b.example", "c.a_b.example", true),
            ("odd name", "odd name", true),
            ("", "", false),
            (".", ".", false),
            ("10.0.0.1", "10.0.0.1", false),
        ];
        for (name, host, expected) in table {
            let names = Names {
                hosts: vec![name.to_owned()],
                ..Names::default()
            };
            assert_eq!(names.include(host), expected, "{name} {host}");
        }
    }

    #[test]
    fn addresses_are_compared_as_numbers() {
        let names = Names {
            addresses: vec!["10.0.0.1".parse().unwrap(), "::1".parse().unwrap()],
            ..Names::default()
        };
        for host in ["10.0.0.1", "::ffff:10.0.0.1", "[::1]", "0:0::1"] {
            assert!(names.include(host), "{host}");
        }
        assert!(!names.include("10.0.0.2"));
    }

    #[test]
    fn a_certificate_is_read() {
        let key = rcgen::KeyPair::generate().unwrap();
        let names = ["a.example", "10.0.0.1", "::ffff:10.0.0.2"].map(str::to_owned);
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let common = rcgen::DnType::CommonName;
        params.distinguished_name.push(common, "ops");
        let found = Names::of(params.self_signed(&key).unwrap().der()).unwrap();
        let expected = Names {
            common: "ops".to_owned(),
            hosts: vec!["a.example".to_owned()],
            addresses: ["10.0.0.1", "10.0.0.2"]
                .map(|at| at.parse().unwrap())
                .into(),
        };
        assert_eq!(found, expected);
        assert_eq!(Names::of(&CertificateDer::from(&b"nonsense"[..])), None);
    }
}
