//! TLS versions and cipher suites, which the flags specify by their Go names.

use super::groups;
use anyhow::anyhow;
use rustls::{
    CipherSuite, ClientConfig, SupportedProtocolVersion,
    crypto::{CryptoProvider, aws_lc_rs::default_provider},
    version::{TLS12, TLS13},
};
use std::sync::Arc;
use sternpost_config::Config;

/// All cipher suites that Go has a name for, with their numbers. As in Go, `--cipher-suites` may
/// list the suites of TLS 1.3, but they are enabled whether it lists them or not.
const NAMED: [(&str, u16); 27] = [
    ("TLS_RSA_WITH_RC4_128_SHA", 0x0005),
    ("TLS_RSA_WITH_3DES_EDE_CBC_SHA", 0x000a),
    ("TLS_RSA_WITH_AES_128_CBC_SHA", 0x002f),
    ("TLS_RSA_WITH_AES_256_CBC_SHA", 0x0035),
    ("TLS_RSA_WITH_AES_128_CBC_SHA256", 0x003c),
    ("TLS_RSA_WITH_AES_128_GCM_SHA256", 0x009c),
    ("TLS_RSA_WITH_AES_256_GCM_SHA384", 0x009d),
    ("TLS_ECDHE_ECDSA_WITH_RC4_128_SHA", 0xc007),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA", 0xc009),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA", 0xc00a),
    ("TLS_ECDHE_RSA_WITH_RC4_128_SHA", 0xc011),
    ("TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA", 0xc012),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA", 0xc013),
    ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", 0xc014),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256", 0xc023),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256", 0xc027),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 0xc02f),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", 0xc02b),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", 0xc030),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", 0xc02c),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca8),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca9),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", 0xcca8),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", 0xcca9),
    ("TLS_AES_128_GCM_SHA256", 0x1301),
    ("TLS_AES_256_GCM_SHA384", 0x1302),
    ("TLS_CHACHA20_POLY1305_SHA256", 0x1303),
];

/// The suites of TLS 1.2 that are not ignored as weak.
const SUPPORTED: &str =
    "TLS_ECDHE_{RSA,ECDSA}_WITH_{AES_128_GCM_SHA256,AES_256_GCM_SHA384,CHACHA20_POLY1305_SHA256}";

/// The TLS versions and algorithms for all connections.
#[derive(Clone, Debug)]
pub struct Suites {
    /// The cryptography provider with all key exchange groups and the allowed suites.
    pub provider: Arc<CryptoProvider>,
    /// Like `provider`, but with only the key exchange groups in `groups::PREFERRED`.
    pub preferred: Arc<CryptoProvider>,
    /// The allowed versions.
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

impl Suites {
    /// Reads the flags.
    pub fn new(config: &Config) -> anyhow::Result<Self> {
        let min = config.tls_min_version.as_str();
        let max = config.tls_max_version.as_str();
        let mut versions = Vec::new();
        if max != "TLS1.2" {
            versions.push(&TLS13);
        }
        if min != "TLS1.3" {
            versions.push(&TLS12);
        }
        let mut provider = default_provider();
        if !config.cipher_suites.is_empty() {
            let allowed = named(&config.cipher_suites)?;
            provider.cipher_suites.retain(|suite| {
                suite.tls13().is_some() || allowed.contains(&u16::from(suite.suite()))
            });
            warn_unsupported(&config.cipher_suites, &allowed);
        }
        provider.kx_groups = groups::PREFERRED.into();
        let preferred = Arc::new(provider.clone());
        provider.kx_groups.extend(groups::FALLBACK);
        let suites = Self {
            provider: provider.into(),
            preferred,
            versions,
        };
        let usable = ClientConfig::builder_with_provider(suites.provider.clone())
            .with_protocol_versions(&suites.versions);
        match usable {
            Ok(_) => Ok(suites),
            Err(_) => Err(anyhow!(
                "--cipher-suites={} has no supported suite for TLS 1.2: add one of {SUPPORTED}",
                config.cipher_suites.join(",")
            )),
        }
    }
}

fn named(names: &[String]) -> anyhow::Result<Vec<u16>> {
    let number = |name: &String| {
        let known = NAMED.iter().find(|(known, _)| known == name);
        known
            .map(|(_, number)| *number)
            .ok_or_else(|| anyhow!("unexpected TLS cipher suite {name:?}: use {SUPPORTED}"))
    };
    names.iter().map(number).collect()
}

fn warn_unsupported(names: &[String], numbers: &[u16]) {
    let all = default_provider().cipher_suites;
    let is_here = |number: &u16| {
        all.iter()
            .any(|one| one.suite() == CipherSuite::from(*number))
    };
    let missing = names.iter().zip(numbers);
    let missing: Vec<&String> = missing
        .filter(|(_, number)| !is_here(number))
        .map(|(name, _)| name)
        .collect();
    if !missing.is_empty() {
        tracing::warn!(
            "cipher-suites" = ?missing,
            "ignoring weak cipher suites, which are not supported"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(names: &str, versions: [&str; 2]) -> anyhow::Result<(usize, usize)> {
        let names = names.split(',').filter(|name| !name.is_empty());
        let suites = Suites::new(&Config {
            cipher_suites: names.map(str::to_owned).collect(),
            tls_min_version: versions[0].to_owned(),
            tls_max_version: versions[1].to_owned(),
            ..Config::default()
        })?;
        let all = &suites.provider.cipher_suites;
        let old = all.iter().filter(|suite| suite.tls13().is_none()).count();
        Ok((old, suites.versions.len()))
    }

    #[test]
    fn go_names_select_tls_1_2_suites() {
        let both = ["TLS1.2", ""];
        assert_eq!(suites("", both).unwrap(), (6, 2));
        let two = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
        assert_eq!(suites(two, both).unwrap(), (2, 2));
        // Only the suites of TLS 1.3 remain.
        assert_eq!(
            suites("TLS_RSA_WITH_AES_128_CBC_SHA", both).unwrap(),
            (0, 2)
        );
        let refused = suites("TLS_RSA_WITH_AES_128_CBC_SHA", ["TLS1.2", "TLS1.2"]);
        assert!(
            refused
                .unwrap_err()
                .to_string()
                .contains("no supported suite")
        );
        let refused = suites("nope", both).unwrap_err().to_string();
        assert_eq!(
            refused,
            format!("unexpected TLS cipher suite \"nope\": use {SUPPORTED}")
        );
    }

    #[test]
    fn min_and_max_version_limit_the_versions() {
        for (versions, count) in [
            (["", ""], 2),
            (["TLS1.3", ""], 1),
            (["TLS1.2", "TLS1.2"], 1),
        ] {
            assert_eq!(suites("", versions).unwrap(), (6, count), "{versions:?}");
        }
    }
}
