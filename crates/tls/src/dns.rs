//! Looks up SRV and PTR records through the system's resolver, so that `/etc/resolv.conf` applies.
//! `simple-dns` parses the response.
//!
//! A resolver crate would cost more than it saves: `hickory-resolver` 0.26 adds 42 crates to the
//! server, even without TLS and DNSSEC.

#![expect(unsafe_code, reason = "only libc has the system's resolver")]

use simple_dns::{Name, Packet, rdata::RData};
use std::{ffi::CString, io, net::IpAddr};

/// The target of an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvTarget {
    /// The host name, without the final dot.
    pub host: String,
    /// Its port.
    pub port: u16,
}

/// The maximum size of a DNS response, even over TCP.
const ANSWER_MAX: usize = 65_535;
const CLASS_INTERNET: u16 = 1;
const TYPE_PTR: u16 = 12;
const TYPE_SRV: u16 = 33;

#[link(name = "resolv")]
unsafe extern "C" {
    fn res_search(
        name: *const libc::c_char,
        class: libc::c_int,
        kind: libc::c_int,
        answer: *mut libc::c_uchar,
        length: libc::c_int,
    ) -> libc::c_int;
}

/// Returns the targets of the SRV records of `name`, such as `_etcd-server._tcp.example.com`.
/// Blocks until the system's resolver returns.
pub fn lookup_srv(name: &str) -> io::Result<Vec<SrvTarget>> {
    parse_srv(&query(name, TYPE_SRV)?).ok_or_else(|| {
        let why = format!("lookup {name}: the DNS server's response is malformed");
        io::Error::new(io::ErrorKind::InvalidData, why)
    })
}

/// Returns the names in all PTR records of an address; none if the lookup fails. Blocks like
/// [`lookup_srv`].
pub(crate) fn lookup_ptr(address: IpAddr) -> Vec<String> {
    parse_ptr(&query(&ptr_name(address), TYPE_PTR).unwrap_or_default())
}

/// The final dot keeps the resolver from appending search domains.
fn ptr_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa.")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            let labels: String = digits.chars().rev().flat_map(|it| [it, '.']).collect();
            labels + "ip6.arpa."
        }
    }
}

fn query(name: &str, kind: u16) -> io::Result<Vec<u8>> {
    let text = CString::new(name).map_err(|_| io::ErrorKind::InvalidInput)?;
    let mut answer = vec![0; ANSWER_MAX];
    // SAFETY: the name is NUL-terminated, and the buffer has the length that is passed. The
    // function keeps its state per thread.
    let length = unsafe {
        res_search(
            text.as_ptr(),
            CLASS_INTERNET.into(),
            kind.into(),
            answer.as_mut_ptr(),
            libc::c_int::from(u16::MAX),
        )
    };
    let Ok(length) = usize::try_from(length) else {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("lookup {name}: no such host, or no DNS server responds"),
        ));
    };
    answer.truncate(length);
    Ok(answer)
}

/// Parses the SRV records of a response; `None` if it is truncated or malformed.
pub(crate) fn parse_srv(answer: &[u8]) -> Option<Vec<SrvTarget>> {
    let packet = Packet::parse(answer).ok()?;
    let records = packet.answers.iter().filter_map(|it| match &it.rdata {
        RData::SRV(srv) => Some((host(&srv.target), srv.port)),
        _ => None,
    });
    let targets = records.map(|(host, port)| Some(SrvTarget { host: host?, port }));
    targets.collect()
}

/// Parses the PTR records of a response. As in Go, an invalid name doesn't hide the others.
pub(crate) fn parse_ptr(answer: &[u8]) -> Vec<String> {
    let records = Packet::parse(answer).into_iter().flat_map(|it| it.answers);
    let names = records.filter_map(|it| match it.rdata {
        RData::PTR(name) => host(&name.0),
        _ => None,
    });
    names.collect()
}

/// A name, if it has only the characters that the host of a URL can have.
fn host(name: &Name<'_>) -> Option<String> {
    let is_host = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    let is_valid = name.as_bytes().flatten().all(is_host);
    is_valid.then(|| name.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a response with one question and one SRV record. The record's target ends with a
    /// pointer to the domain in the question.
    fn answer() -> Vec<u8> {
        let mut answer = vec![0, 1, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        answer.extend(b"\x05_etcd\x04_tcp\x01x\x00\x00\x21\x00\x01");
        // The record's name is a compression pointer. Its type is SRV, its class is IN, and its TTL
        // is one minute. Its 10 bytes of data hold priority 0, weight 0, port 2380 and the target
        // `a.x`.
        answer.extend(b"\xc0\x0c\x00\x21\x00\x01\x00\x00\x00\x3c\x00\x0a");
        answer.extend(b"\x00\x00\x00\x00\x09\x4c\x01a\xc0\x17");
        answer
    }

    #[test]
    fn records_are_read() {
        let target = SrvTarget {
            host: "a.x".to_owned(),
            port: 2380,
        };
        assert_eq!(parse_srv(&answer()), Some(vec![target]));
    }

    #[test]
    fn truncated_or_looping_response_is_refused() {
        let whole = answer();
        for length in 0..whole.len() {
            assert_eq!(parse_srv(&whole[..length]), None, "{length} bytes");
        }
        let mut circle = whole.clone();
        let last = circle.len() - 1;
        // The target points to itself.
        circle[last] = u8::try_from(last - 3).unwrap();
        assert_eq!(parse_srv(&circle), None);
        let mut strange = whole;
        strange[last - 2] = b'/';
        assert_eq!(parse_srv(&strange), None);
    }

    #[test]
    fn every_valid_reverse_name_is_read() {
        let mut answer = answer();
        for label in *b"a/b" {
            answer[7] += 1;
            answer.extend(b"\xc0\x0c\x00\x0c\x00\x01\x00\x00\x00\x3c\x00\x04");
            answer.extend([1, label, 0xc0, 0x17]);
        }
        assert_eq!(parse_ptr(&answer), ["a.x", "b.x"]);
    }

    #[test]
    fn addresses_are_reversed() {
        let name = |address: &str| ptr_name(address.parse().unwrap());
        assert_eq!(name("10.0.2.31"), "31.2.0.10.in-addr.arpa.");
        let zeros = "0.".repeat(28);
        assert_eq!(name("fd00::1a"), format!("a.1.{zeros}d.f.ip6.arpa."));
    }
}
