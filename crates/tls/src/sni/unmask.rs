//! Signatures and hashes for connections whose server name was masked: the module `hello` modified
//! the `ClientHello` to hide a name that rustls would reject. rustls sees only the modified
//! message, but the client has signed and hashed the original one. So this module restores the
//! original message before it is signed or hashed.

use super::hello::original;
use rustls::{
    CipherSuiteCommon, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite,
    crypto::{
        CryptoProvider,
        aws_lc_rs::default_provider,
        hash::{Context, Hash, HashAlgorithm, Output},
    },
};
use std::sync::LazyLock;

/// A provider that restores the original messages before it hashes them.
pub fn unmasking(provider: &CryptoProvider) -> CryptoProvider {
    let mut provider = provider.clone();
    for suite in &mut provider.cipher_suites {
        let other = SUITES.iter().find(|one| one.suite() == suite.suite());
        *suite = *other.expect("each suite is one of the default provider's");
    }
    provider
}

/// rustls requires suites with a static lifetime, so each is created once and never freed.
static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let all = default_provider().cipher_suites.into_iter();
    all.map(suite).collect()
});

fn suite(base: SupportedCipherSuite) -> SupportedCipherSuite {
    match base {
        SupportedCipherSuite::Tls13(base) => {
            SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: common(&base.common),
                ..*base
            })))
        }
        SupportedCipherSuite::Tls12(base) => {
            SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: common(&base.common),
                ..*base
            })))
        }
    }
}

fn common(base: &CipherSuiteCommon) -> CipherSuiteCommon {
    CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(Unmasking(base.hash_provider))),
        ..*base
    }
}

struct Unmasking(&'static dyn Hash);

impl Hash for Unmasking {
    fn start(&self) -> Box<dyn Context> {
        Box::new(UnmaskingContext(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&original(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

struct UnmaskingContext(Box<dyn Context>);

impl Context for UnmaskingContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&original(data));
    }
}
