//! Signing and verification keys for JWTs. The signing methods are those that etcd supports,
//! implemented with aws-lc-rs.

use anyhow::{Context as _, anyhow, bail};
use aws_lc_rs::{
    hmac,
    rand::SystemRandom,
    rsa,
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, ParsedPublicKey},
};
use sternpost_text::pem;

/// A signing method with its algorithms.
#[derive(Clone, Copy)]
pub(super) enum Method {
    Secret(hmac::Algorithm),
    Rsa(
        &'static signature::RsaSignatureEncoding,
        &'static signature::RsaParameters,
    ),
    Ecdsa(
        &'static signature::EcdsaSigningAlgorithm,
        &'static signature::EcdsaVerificationAlgorithm,
    ),
    Ed25519,
}

impl Method {
    /// Finds a method by its JWT name (`alg`).
    pub(super) fn find(name: &str) -> Option<Self> {
        use signature as s;
        Some(match name {
            "HS256" => Self::Secret(hmac::HMAC_SHA256),
            "HS384" => Self::Secret(hmac::HMAC_SHA384),
            "HS512" => Self::Secret(hmac::HMAC_SHA512),
            "RS256" => Self::Rsa(&s::RSA_PKCS1_SHA256, &s::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&s::RSA_PKCS1_SHA384, &s::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&s::RSA_PKCS1_SHA512, &s::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&s::RSA_PSS_SHA256, &s::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&s::RSA_PSS_SHA384, &s::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&s::RSA_PSS_SHA512, &s::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Ecdsa(
                &s::ECDSA_P256_SHA256_FIXED_SIGNING,
                &s::ECDSA_P256_SHA256_FIXED,
            ),
            "ES384" => Self::Ecdsa(
                &s::ECDSA_P384_SHA384_FIXED_SIGNING,
                &s::ECDSA_P384_SHA384_FIXED,
            ),
            "ES512" => Self::Ecdsa(
                &s::ECDSA_P521_SHA512_FIXED_SIGNING,
                &s::ECDSA_P521_SHA512_FIXED,
            ),
            "EdDSA" => Self::Ed25519,
            _ => return None,
        })
    }
}

/// The file that `priv-key` or `pub-key` names.
pub(super) struct KeyFile {
    /// The option and the path, for messages.
    pub(super) name: String,
    pub(super) content: Vec<u8>,
}

impl KeyFile {
    /// The contents of all PEM sections. As in Go, callers accept any section that parses as the
    /// expected kind of key. Only one key is used, so only one label may end with `kind`.
    fn sections(&self, kind: &str) -> anyhow::Result<impl Iterator<Item = Vec<u8>> + use<>> {
        let name = &self.name;
        let sections = pem::sections(&self.content).map_err(|error| anyhow!("{name} {error}"))?;
        let keys = sections.iter().filter(|it| it.tag().ends_with(kind));
        if keys.count() > 1 {
            bail!(
                "{name} has several {kind} sections, but only one key can be used: keep the first"
            );
        }
        Ok(sections.into_iter().map(|section| section.into_contents()))
    }
}

enum Signer {
    Secret(hmac::Key),
    Rsa(rsa::KeyPair, &'static signature::RsaSignatureEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// The keys for the configured method.
pub(super) struct Keys {
    /// `None` if only a public key is configured.
    signer: Option<Signer>,
    /// `None` for HMAC, whose secret both signs and verifies.
    public: Option<ParsedPublicKey>,
}

impl Keys {
    /// Parses the contents of the key files. If both a private and a public key are given, they
    /// must form a pair.
    pub(super) fn new(
        method: Method,
        private: Option<&KeyFile>,
        public: Option<&KeyFile>,
    ) -> anyhow::Result<Self> {
        let private = private.filter(|file| !file.content.is_empty());
        if let Method::Secret(algorithm) = method {
            // The secret is the whole file, including a final newline.
            let secret = private.context("auth: missing key data: priv-key is unset or empty")?;
            return Ok(Self {
                signer: Some(Signer::Secret(hmac::Key::new(algorithm, &secret.content))),
                public: None,
            });
        }
        let signer = private
            .map(|file| Signer::from_pem(method, file))
            .transpose()?;
        let public = public.filter(|file| !file.content.is_empty());
        let public = match (&signer, public) {
            (_, Some(file)) => public_from_pem(method, file)?,
            (Some(signer), None) => signer.public(method)?,
            (None, None) => {
                bail!("auth: missing key data: neither priv-key nor pub-key is set");
            }
        };
        let keys = Self {
            signer,
            public: Some(public),
        };
        match keys.sign(b"") {
            Some(signature) if !keys.verify(b"", &signature) => {
                Err(anyhow!("auth: public and private keys don't match"))
            }
            _ => Ok(keys),
        }
    }

    /// Signs a text; `None` if there is no private key.
    pub(super) fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        Some(match self.signer.as_ref()? {
            Signer::Secret(key) => hmac::sign(key, text).as_ref().to_vec(),
            Signer::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*encoding, &SystemRandom::new(), text, &mut signature)
                    .ok()?;
                signature
            }
            Signer::Ecdsa(key) => key.sign(&SystemRandom::new(), text).ok()?.as_ref().to_vec(),
            Signer::Ed25519(key) => key.try_sign(text).ok()?.as_ref().to_vec(),
        })
    }

    /// Whether a signature is valid.
    pub(super) fn verify(&self, text: &[u8], signature: &[u8]) -> bool {
        match (&self.public, &self.signer) {
            (Some(key), _) => key.verify_sig(text, signature).is_ok(),
            (None, Some(Signer::Secret(key))) => hmac::verify(key, text, signature).is_ok(),
            _ => false,
        }
    }

    /// Whether verification is expensive enough to cache its results.
    pub(super) fn is_slow(&self) -> bool {
        self.public.is_some()
    }
}

impl Signer {
    /// Reads a private key in PKCS#1, SEC1 or PKCS#8 format.
    fn from_pem(method: Method, file: &KeyFile) -> anyhow::Result<Self> {
        let mut sections = file.sections("PRIVATE KEY")?;
        let key = sections.find_map(|der| match method {
            Method::Secret(_) => None,
            Method::Rsa(encoding, _) => rsa::KeyPair::from_pkcs8(&der)
                .or_else(|_| rsa::KeyPair::from_der(&der))
                .ok()
                .map(|key| Self::Rsa(key, encoding)),
            Method::Ecdsa(algorithm, _) => EcdsaKeyPair::from_private_key_der(algorithm, &der)
                .ok()
                .map(Self::Ecdsa),
            Method::Ed25519 => Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der)
                .ok()
                .map(Self::Ed25519),
        });
        key.ok_or_else(|| {
            anyhow!(
                "{} holds no private key for this sign-method (PEM, RSA of 2048 bits or more)",
                file.name
            )
        })
    }

    fn public(&self, method: Method) -> anyhow::Result<ParsedPublicKey> {
        let key = match self {
            // Not reached: `Keys::new` returns early for HMAC, which has no public key.
            Self::Secret(_) => None,
            Self::Rsa(key, _) => parsed(method, key.public_key().as_ref()),
            Self::Ecdsa(key) => parsed(method, key.public_key().as_ref()),
            Self::Ed25519(key) => parsed(method, key.public_key().as_ref()),
        };
        key.ok_or_else(|| anyhow!("cannot derive the public key from priv-key"))
    }
}

/// Reads a public key, or the public key of a certificate.
fn public_from_pem(method: Method, file: &KeyFile) -> anyhow::Result<ParsedPublicKey> {
    let key = file.sections("PUBLIC KEY")?.find_map(|der| {
        let of_certificate = x509_parser::parse_x509_certificate(&der)
            .ok()
            .and_then(|(_, certificate)| parsed(method, certificate.public_key().raw));
        of_certificate.or_else(|| parsed(method, &der))
    });
    key.ok_or_else(|| {
        anyhow!(
            "{} holds no public key or certificate for this sign-method (PEM, RSA of 2048 bits or more)",
            file.name
        )
    })
}

fn parsed(method: Method, key: &[u8]) -> Option<ParsedPublicKey> {
    let key = match method {
        Method::Secret(_) => return None,
        Method::Rsa(_, algorithm) => ParsedPublicKey::new(algorithm, key),
        Method::Ecdsa(_, algorithm) => ParsedPublicKey::new(algorithm, key),
        Method::Ed25519 => ParsedPublicKey::new(&signature::ED25519, key),
    };
    key.ok()
}
