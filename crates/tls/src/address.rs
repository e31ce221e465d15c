//! etcd's check of the caller's address: a client certificate must be valid for the IP address that
//! the connection comes from. The certificate must contain that address, or a DNS name that
//! resolves to it.

use super::{dns, names::Names};
use anyhow::{anyhow, bail};
use socket2::SockAddr;
use std::{
    ffi::CStr,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
};

/// The longest name that `getnameinfo` returns.
const NAME_MAX: usize = 1025;

/// Checks whether a certificate with these names may be used from the address `caller`. If it may
/// not, the error gives the reason. A certificate without names may be used from any address.
pub async fn check(names: &Names, caller: IpAddr) -> anyhow::Result<()> {
    let caller = caller.to_canonical();
    let (addresses, hosts) = (&names.addresses, &names.hosts);
    if addresses.contains(&caller) || addresses.is_empty() && hosts.is_empty() {
        return Ok(());
    }
    if hosts.is_empty() {
        bail!("the certificate is valid for {addresses:?}, not {caller}");
    }
    let wanted = hosts.clone();
    // The system's resolver blocks while it waits for DNS servers.
    let found = tokio::task::spawn_blocking(move || resolves_to(&wanted, caller)).await;
    match found {
        Ok(true) => Ok(()),
        _ => Err(anyhow!(
            "tls: \"{caller}\" does not match any of DNSNames {hosts:?}"
        )),
    }
}

fn resolves_to(hosts: &[String], caller: IpAddr) -> bool {
    let has_caller_ip = |host: &String| {
        let found = (host.as_str(), 0).to_socket_addrs().into_iter().flatten();
        found
            .map(|at| at.ip().to_canonical())
            .any(|at| at == caller)
    };
    let (wild, plain): (Vec<_>, Vec<_>) = hosts.iter().partition(|host| host.starts_with("*."));
    let matches = |name: String| {
        let name = name.strip_suffix('.').unwrap_or(&name);
        // As in etcd, the wildcard matches any number of labels here.
        wild.iter().any(|host| name.ends_with(&host[1..])) || hosts.iter().any(|h| h == name)
    };
    plain.into_iter().any(has_caller_ip)
        || reverse_lookup(caller)
            .is_some_and(|first| matches(first) || all_names(caller).into_iter().any(matches))
}

/// The names of an address as Go finds them: in the hosts file, and otherwise in DNS. A pod has one
/// for each of its Services.
fn all_names(address: IpAddr) -> Vec<String> {
    let file = std::fs::read("/etc/hosts").unwrap_or_default();
    let names = names_in_hosts(&String::from_utf8_lossy(&file), address);
    if names.is_empty() {
        dns::lookup_ptr(address)
    } else {
        names
    }
}

fn names_in_hosts(file: &str, address: IpAddr) -> Vec<String> {
    let lines = file.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        (words.next()?.parse() == Ok(address)).then_some(words)
    });
    lines.flatten().map(str::to_owned).collect()
}

/// The first name of an address, from any source that `nsswitch.conf` lists.
#[expect(unsafe_code, reason = "only libc has the system's resolver")]
fn reverse_lookup(address: IpAddr) -> Option<String> {
    let address = SockAddr::from(SocketAddr::new(address, 0));
    let mut name = [0_u8; NAME_MAX];
    // SAFETY: each pointer is passed with the length of its buffer.
    let failed = unsafe {
        libc::getnameinfo(
            address.as_ptr().cast(),
            address.len(),
            name.as_mut_ptr().cast(),
            NAME_MAX as libc::socklen_t,
            std::ptr::null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    let name = CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?;
    (failed == 0).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn caller_address_must_match_its_certificate() {
        let names = |addresses: &[&str], hosts: &[&str]| Names {
            common: String::new(),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            addresses: addresses.iter().map(|at| at.parse().unwrap()).collect(),
        };
        let table = [
            (names(&[], &[]), "10.0.0.1", true),
            (names(&["10.0.0.1"], &[]), "10.0.0.1", true),
            (names(&["10.0.0.1"], &[]), "::ffff:10.0.0.1", true),
            (names(&["10.0.0.2"], &[]), "10.0.0.1", false),
            (names(&["10.0.0.2"], &["localhost"]), "127.0.0.1", true),
            (names(&[], &["localhost"]), "10.255.255.1", false),
        ];
        for (names, caller, expected) in table {
            let checked = check(&names, caller.parse().unwrap()).await;
            assert_eq!(checked.is_ok(), expected, "{names:?} {caller}: {checked:?}");
        }
    }

    #[test]
    fn an_address_has_all_its_names_in_the_hosts_file() {
        let file = "10.0.0.1 a\ta.x # c\n\n10.0.0.11 d\n#10.0.0.1 e\n10.0.0.1 b";
        let names = names_in_hosts(file, "10.0.0.1".parse().unwrap());
        assert_eq!(names, ["a", "a.x", "b"]);
    }
}
