//! Subject alternative names, and the name constraints of CA certificates.

use super::{
    domain::is_subtree,
    lists::{inside, sequence},
    mailbox::Mailbox,
    uri,
};
use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, Class, Tag};

/// Tags of the known kinds of names.
const EMAIL: u32 = 1;
const HOST: u32 = 2;
const URI: u32 = 6;
const ADDRESS: u32 = 7;

/// The tag of a name that is a plain string of bytes.
fn kind(name: &Any<'_>) -> Option<u32> {
    let is_plain = name.class() == Class::ContextSpecific && name.header.is_primitive();
    is_plain.then_some(name.tag().0)
}

/// The subject alternative names of a certificate.
#[derive(Debug, Default)]
pub struct AlternativeNames<'a> {
    /// The encoded extension.
    pub encoded: &'a [u8],
    /// DNS names, which may have a wildcard.
    pub hosts: Vec<&'a str>,
    /// IP addresses of 4 or 16 bytes.
    pub addresses: Vec<&'a [u8]>,
    /// Email addresses.
    pub emails: Vec<&'a str>,
    /// Hosts of URIs with their ports; empty for URIs without a host.
    pub uris: Vec<&'a str>,
}

impl<'a> AlternativeNames<'a> {
    /// Parses the extension and skips unknown kinds of names.
    pub fn read(encoded: &'a [u8]) -> Option<Self> {
        let mut found = Self {
            encoded,
            ..Self::default()
        };
        for name in sequence(encoded)? {
            let bytes = name.data;
            match kind(&name) {
                Some(EMAIL) => found.emails.push(ascii(bytes)?),
                Some(HOST) => found.hosts.push(ascii(bytes)?),
                Some(URI) => found.uris.push(uri::host(ascii(bytes)?)?),
                Some(ADDRESS) => found.addresses.push(address_of(bytes).and(Some(bytes))?),
                _ => {}
            }
        }
        Some(found)
    }

    /// Whether there is no name of a known kind.
    pub fn is_empty(&self) -> bool {
        let texts = [&self.hosts, &self.emails, &self.uris];
        texts.iter().all(|names| names.is_empty()) && self.addresses.is_empty()
    }
}

/// Constraints, by kind of name.
#[derive(Debug, Default)]
pub struct Subtrees<'a> {
    /// Domains.
    pub hosts: Vec<&'a str>,
    /// Networks.
    pub networks: Vec<Network>,
    /// Email addresses or domains.
    pub emails: Vec<&'a str>,
    /// Domains of URIs.
    pub uris: Vec<&'a str>,
}

/// The name constraints of a CA certificate.
#[derive(Debug, Default)]
pub struct NameConstraints<'a> {
    /// Permitted names. If any are listed for a kind of name, all other names of that kind are
    /// forbidden.
    pub permitted: Subtrees<'a>,
    /// Forbidden names.
    pub excluded: Subtrees<'a>,
    /// There are constraints for an unknown kind of name, which can't be checked.
    pub has_others: bool,
}

impl<'a> NameConstraints<'a> {
    /// Parses the extension.
    pub fn read(encoded: &'a [u8]) -> Option<Self> {
        let (mut found, mut is_empty) = (Self::default(), true);
        for list in sequence(encoded)? {
            let subtrees = match (list.class(), list.tag()) {
                (Class::ContextSpecific, Tag(0)) => &mut found.permitted,
                (Class::ContextSpecific, Tag(1)) => &mut found.excluded,
                _ => return None,
            };
            for subtree in inside(&list)? {
                found.has_others |= !subtrees.add(inside(&subtree)?.first()?)?;
                is_empty = false;
            }
        }
        (!is_empty).then_some(found)
    }
}

impl<'a> Subtrees<'a> {
    /// Adds a constraint. Returns whether its kind is known, or `None` if the constraint is
    /// malformed.
    fn add(&mut self, name: &Any<'a>) -> Option<bool> {
        let bytes = name.data;
        match kind(name) {
            Some(HOST) => self
                .hosts
                .push(ascii(bytes).filter(|text| is_subtree(text))?),
            Some(ADDRESS) => self.networks.push(Network::read(bytes)?),
            Some(EMAIL) => {
                let is_valid = |text: &&str| {
                    if text.contains('@') {
                        Mailbox::read(text).is_some()
                    } else {
                        is_subtree(text)
                    }
                };
                self.emails.push(ascii(bytes).filter(is_valid)?);
            }
            Some(URI) => {
                let is_valid = |text: &&str| text.parse::<IpAddr>().is_err() && is_subtree(text);
                self.uris.push(ascii(bytes).filter(is_valid)?);
            }
            _ => return Some(false),
        }
        Some(true)
    }
}

/// A network, encoded as an address and a mask of 4 or 16 bytes each.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    length: usize,
    start: Number,
    bits: u32,
}

/// An IP address. The first field says whether it is IPv4, either plain or mapped to IPv6. The
/// second field holds its bits, aligned to the left.
type Number = (bool, u128);

impl Network {
    fn read(bytes: &[u8]) -> Option<Self> {
        let (address, mask) = bytes.split_at(bytes.len() / 2);
        let start = number(address)?;
        let mask = match address_of(mask)? {
            IpAddr::V4(mask) => u128::from(u32::from(mask)) << 96,
            // The mask of a mapped IPv4 address is in the last four bytes.
            IpAddr::V6(mask) if start.0 => u128::from(mask) << 96,
            IpAddr::V6(mask) => mask.into(),
        };
        let bits = mask.leading_ones();
        // A valid mask is a run of ones followed by zeros.
        let is_prefix = bits + mask.trailing_zeros() >= u128::BITS;
        is_prefix.then_some(Self {
            length: address.len(),
            start,
            bits,
        })
    }

    /// Whether the network contains an address. As in Go, the address must have the same encoded
    /// length (4 or 16 bytes) as the network's address.
    pub fn includes(self, address: &[u8]) -> bool {
        let differs = |(is_v4, number): Number| {
            is_v4 != self.start.0 || (number ^ self.start.1).leading_zeros() < self.bits
        };
        address.len() == self.length && number(address).is_some_and(|number| !differs(number))
    }
}

fn number(address: &[u8]) -> Option<Number> {
    Some(match address_of(address)?.to_canonical() {
        IpAddr::V4(four) => (true, u128::from(u32::from(four)) << 96),
        IpAddr::V6(six) => (false, six.into()),
    })
}

/// Converts 4 or 16 bytes to an address.
pub fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

fn ascii(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_prefixes() {
        let read = |address: &str, mask: &str| {
            let bytes = [address, mask].map(|text| match text.parse().unwrap() {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            });
            Network::read(&bytes.concat())
        };
        let network = read("10.1.0.0", "255.255.0.0").unwrap();
        assert!(network.includes(&[10, 1, 2, 3]) && !network.includes(&[10, 2, 2, 3]));
        assert!(!network.includes(&[0; 16]));
        assert!(read("10.0.0.0", "255.0.255.0").is_none());
        assert!(read("10.0.0.0", "::").is_none());
        let all = read("0.0.0.0", "0.0.0.0").unwrap();
        assert!(all.includes(&[1, 2, 3, 4]));
        let six = read("2001:db8::", "ffff:ffff::").unwrap();
        let mut address = [0; 16];
        assert!(!six.includes(&address));
        address[..4].copy_from_slice(&[0x20, 1, 0xd, 0xb8]);
        assert!(six.includes(&address));
        let mapped = read("::ffff:10.0.0.0", "ffff:ffff:ffff:ffff:ffff:ffff:ff00:0").unwrap();
        let written = "::ffff:10.9.9.9".parse::<std::net::Ipv6Addr>().unwrap();
        assert!(mapped.includes(&written.octets()) && !mapped.includes(&[10, 9, 9, 9]));
    }
}
