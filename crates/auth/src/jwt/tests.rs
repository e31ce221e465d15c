use super::*;
use crate::Tokens;
use aws_lc_rs::{
    encoding::{AsDer as _, PublicKeyX509Der},
    rsa,
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _},
};
use std::path::PathBuf;
use tempfile::TempDir;

const METHODS: [&str; 13] = [
    "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256",
    "ES384", "ES512", "EdDSA",
];

/// A temporary directory with key files.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn put(&self, name: &str, contents: &[u8]) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, contents).unwrap();
        path
    }

    fn pem(&self, name: &str, label: &str, der: &[u8]) -> PathBuf {
        let text = base64::engine::general_purpose::STANDARD.encode(der);
        let lines: Vec<&str> = text
            .as_bytes()
            .chunks(64)
            .map(|line| std::str::from_utf8(line).unwrap())
            .collect();
        let lines = lines.join("\n");
        let text = format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n");
        self.put(name, text.as_bytes())
    }

    /// Writes a private key in all supported formats, and its public key.
    fn keys(&self, method: &str) -> (Vec<PathBuf>, PathBuf) {
        let name = |kind: &str| format!("{method}.{kind}");
        match &method[..2] {
            "HS" => (
                vec![self.put(&name("secret"), b"a secret\n")],
                PathBuf::new(),
            ),
            "RS" | "PS" => {
                let key = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
                let pkcs8 = key.as_der().unwrap();
                // For 2048-bit keys, PKCS#8 is the PKCS#1 key with a header of 26 bytes.
                let pkcs1 = &pkcs8.as_ref()[26..];
                let public: PublicKeyX509Der<'_> = key.public_key().as_der().unwrap();
                let private = vec![
                    self.pem(&name("8"), "PRIVATE KEY", pkcs8.as_ref()),
                    self.pem(&name("1"), "RSA PRIVATE KEY", pkcs1),
                ];
                (
                    private,
                    self.pem(&name("pub"), "PUBLIC KEY", public.as_ref()),
                )
            }
            "ES" => {
                let algorithm = match method {
                    "ES256" => &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
                    "ES384" => &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
                    _ => &signature::ECDSA_P521_SHA512_FIXED_SIGNING,
                };
                let key = EcdsaKeyPair::generate(algorithm).unwrap();
                let sec1 = key.private_key().as_der().unwrap();
                let public: PublicKeyX509Der<'_> = key.public_key().as_der().unwrap();
                let private = vec![
                    self.pem(
                        &name("8"),
                        "PRIVATE KEY",
                        key.to_pkcs8v1().unwrap().as_ref(),
                    ),
                    self.pem(&name("sec1"), "EC PRIVATE KEY", sec1.as_ref()),
                ];
                (
                    private,
                    self.pem(&name("pub"), "PUBLIC KEY", public.as_ref()),
                )
            }
            _ => {
                let key = Ed25519KeyPair::generate().unwrap();
                let public: PublicKeyX509Der<'_> = key.public_key().as_der().unwrap();
                let private = key.to_pkcs8v1().unwrap();
                let private = self.pem(&name("8"), "PRIVATE KEY", private.as_ref());
                (
                    vec![private],
                    self.pem(&name("pub"), "PUBLIC KEY", public.as_ref()),
                )
            }
        }
    }
}

fn load(method: &str, private: &Path, public: &Path) -> anyhow::Result<Jwt> {
    Jwt::load(&JwtOptions {
        sign_method: method.to_owned(),
        private_key: private.to_owned(),
        public_key: public.to_owned(),
        ttl: Duration::from_secs(300),
    })
}

fn none() -> PathBuf {
    PathBuf::new()
}

#[test]
fn every_method_signs_and_verifies_with_every_key_format() {
    let files = Files::new();
    for method in METHODS {
        let (private, public) = files.keys(method);
        let signers = private.iter().map(|file| load(method, file, &public));
        let signers: Vec<Jwt> = signers.map(|jwt| jwt.unwrap()).collect();
        for signer in &signers {
            let token = signer.sign("ann", 7, b"hash").unwrap();
            let reader = if method.starts_with("HS") {
                load(method, &private[0], &none())
            } else {
                load(method, &none(), &public)
            };
            let reader = reader.unwrap();
            for reader in signers.iter().chain([&reader]) {
                // The second check is answered from the cache.
                for _ in 0..2 {
                    let claims = reader.check(&token).unwrap();
                    assert_eq!((&*claims.user, claims.revision), ("ann", 7), "{method}");
                }
                let (signed, signature) = token.rsplit_once('.').unwrap();
                let mut forged = signature.to_owned().into_bytes();
                forged[5] = if forged[5] == b'A' { b'B' } else { b'A' };
                let forged = String::from_utf8(forged).unwrap();
                assert_eq!(
                    reader.check(&format!("{signed}.{forged}")),
                    None,
                    "{method}"
                );
            }
        }
    }
}

#[test]
fn public_key_alone_cannot_sign() {
    let files = Files::new();
    let (_, public) = files.keys("ES256");
    let reader = load("ES256", &none(), &public).unwrap();
    assert_eq!(
        reader.sign("ann", 1, b"hash"),
        Err(AuthError::VerifyOnlyKey)
    );
}

#[test]
fn certificate_is_accepted_as_public_key() {
    let files = Files::new();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default()
        .self_signed(&key)
        .unwrap();
    let private = files.put("key", key.serialize_pem().as_bytes());
    let certificate = files.put("certificate", certificate.pem().as_bytes());
    let token = load("ES384", &private, &certificate)
        .unwrap()
        .sign("ann", 1, b"hash");
    let reader = load("ES384", &none(), &certificate).unwrap();
    assert!(reader.check(&token.unwrap()).is_some());
}

/// Returns a correctly signed token with the given header and claims.
fn token(jwt: &Jwt, header: Value, claims: Value) -> String {
    let signed = [header, claims]
        .map(|part| BASE64.encode(part.to_string()))
        .join(".");
    let signature = jwt.keys.sign(signed.as_bytes()).unwrap();
    format!("{signed}.{}", BASE64.encode(signature))
}

#[test]
fn the_token_does_not_choose_its_method() {
    let files = Files::new();
    let (private, public) = files.keys("RS256");
    let reader = load("RS256", &private[0], &none()).unwrap();
    let claims = || json!({ "username": "root", "revision": 1 });
    let header = |alg: &str| json!({ "alg": alg, "typ": "JWT" });
    assert!(
        reader
            .check(&token(&reader, header("RS256"), claims()))
            .is_some()
    );
    // A token without a signature.
    let [none, unsigned] = [header("none"), claims()].map(|part| BASE64.encode(part.to_string()));
    assert_eq!(reader.check(&format!("{none}.{unsigned}.")), None);
    // Forge a token by using the public key, which is not secret, as an HMAC secret.
    let secret = load("HS256", &public, &self::none()).unwrap();
    for alg in ["HS256", "RS256"] {
        assert_eq!(
            reader.check(&token(&secret, header(alg), claims())),
            None,
            "{alg}"
        );
    }
    // The signature is valid, but the header names a different method.
    for alg in ["RS512", "rs256", ""] {
        assert_eq!(
            reader.check(&token(&reader, header(alg), claims())),
            None,
            "{alg}"
        );
    }
}

#[test]
fn claims_are_read_as_go_reads_them() {
    let files = Files::new();
    let (private, _) = files.keys("HS256");
    let jwt = load("HS256", &private[0], &none()).unwrap();
    let now = now_secs();
    let check = |claims: Value| {
        let header = json!({ "alg": "HS256" });
        jwt.check(&token(&jwt, header, claims))
            .map(|claims| claims.revision)
    };
    let with = |name: &str, value: Value| {
        let mut claims = json!({ "username": "a", "revision": 3 });
        claims[name] = value;
        check(claims)
    };
    assert_eq!(with("exp", (now + 60).into()), Some(3));
    assert_eq!(with("exp", (now - 1).into()), None);
    assert_eq!(with("exp", now.to_string().into()), None);
    assert_eq!(with("nbf", (now + 60).into()), None);
    assert_eq!(with("nbf", (now - 60).into()), Some(3));
    // Both `exp` and `nbf` are optional.
    assert_eq!(with("exp", 0.into()), Some(3));
    assert_eq!(with("x", 0.into()), Some(3));
    assert_eq!(with("revision", "3".into()), None);
    assert_eq!(with("revision", 4.9.into()), Some(4));
    assert_eq!(with("username", 3.into()), None);
    assert_eq!(check(json!({ "revision": 3 })), None);
    assert_eq!(check(json!([1])), None);
    for broken in ["", ".", "..", "a.b.c", "a.b.c.d", "e30.e30.e30"] {
        assert_eq!(jwt.check(broken), None, "{broken}");
    }
}

#[test]
fn errors_name_the_unusable_option() {
    let files = Files::new();
    let (private, public) = files.keys("ES256");
    let (_, other) = files.keys("EdDSA");
    let others = Files::new();
    let (_, foreign) = others.keys("ES256");
    let refused = |method: &str, private: &Path, public: &Path| {
        load(method, private, public)
            .err()
            .expect("it must be refused")
            .to_string()
    };
    let cases = [
        (refused("none", &private[0], &none()), "sign-method"),
        (refused("ES256", &none(), &none()), "missing key data"),
        (refused("HS256", &none(), &public), "missing key data"),
        (
            refused("ES384", &private[0], &none()),
            "ES256.8 holds no private key",
        ),
        (
            refused("ES256", &none(), &other),
            "EdDSA.pub holds no public key",
        ),
        (refused("ES256", &private[0], &foreign), "keys don't match"),
        (
            refused("ES256", Path::new("/no/such"), &none()),
            "priv-key /no/such",
        ),
    ];
    for (error, part) in cases {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn key_files_may_be_saved_on_windows_and_have_one_key_of_each_kind() {
    let files = Files::new();
    let (private, public) = files.keys("ES256");
    let [private, public] = [&private[0], &public].map(|path| {
        let text = fs::read_to_string(path).unwrap();
        format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n"))
    });
    let pair = files.put("pair", format!("{private}{public}").as_bytes());
    let jwt = load("ES256", &pair, &pair).unwrap();
    assert!(jwt.check(&jwt.sign("ann", 7, b"hash").unwrap()).is_some());
    let two = files.put("two", public.repeat(2).as_bytes());
    let refused = load("ES256", &none(), &two).err().unwrap().to_string();
    assert!(refused.contains("two has several PUBLIC KEY"), "{refused}");
}

/// Issues and verifies tokens with a new key for this method.
fn with_new_key(method: &str) -> Jwt {
    let files = Files::new();
    let (private, public) = files.keys(method);
    load(method, &private[0], &public).unwrap()
}

/// Whether a token with this time claim and a valid signature is accepted.
fn accepts_time_claim(name: &str, secs: i64) -> bool {
    let jwt = with_new_key("HS256");
    let claims = json!({ "username": "ann", "revision": 1, name: secs });
    let token = token(&jwt, json!({ "alg": "HS256" }), claims);
    jwt.check(&token).is_some()
}

#[test]
fn time_claims_are_compared_with_unix_time() {
    let (in_2001, in_2286) = (1_000_000_000, 10_000_000_000);
    assert!(!accepts_time_claim("exp", in_2001));
    assert!(accepts_time_claim("exp", in_2286));
    assert!(accepts_time_claim("nbf", in_2001));
    assert!(!accepts_time_claim("nbf", in_2286));
}

/// Both assertions still hold if the clock advances to the next second during the test.
#[test]
fn validity_period_includes_nbf_and_excludes_exp() {
    assert!(accepts_time_claim("nbf", now_secs()));
    assert!(!accepts_time_claim("exp", now_secs()));
}

#[test]
fn only_tokens_with_a_public_key_signature_are_cached() {
    for (method, is_cached) in [("ES256", true), ("HS256", false)] {
        let jwt = with_new_key(method);
        let token = jwt.sign("ann", 1, b"hash").unwrap();
        assert!(jwt.check(&token).is_some(), "{method}");
        assert_eq!(jwt.verified.get(&token).is_some(), is_cached, "{method}");
    }
}

#[test]
fn token_needs_catch_up_until_its_auth_revision_is_applied() {
    let jwt = with_new_key("HS256");
    let token = jwt.sign("ann", 7, b"hash").unwrap();
    let tokens = Tokens::Jwt(Box::new(jwt));
    let waits_at = |revision: u64| tokens.needs_catch_up(&token, 0, || revision);
    assert_eq!([6, 7, 8].map(waits_at), [true, false, false]);
    // A token with an invalid signature is rejected without waiting.
    let foreign = with_new_key("ES256").sign("ann", 7, b"hash").unwrap();
    assert!(!tokens.needs_catch_up(&foreign, 0, || 6));
}

#[test]
fn a_token_of_a_lost_password_is_revoked_at_any_revision() {
    let jwt = with_new_key("ES256");
    for revision in [0, 1, 9] {
        let claims = jwt.check(&jwt.sign("ann", revision, b"hash").unwrap());
        assert!(claims.unwrap().is_revoked(&AuthStore::default()));
    }
}
