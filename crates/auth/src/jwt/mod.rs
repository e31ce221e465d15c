//! JSON Web Tokens (JWT) in etcd's format. Any member that has the key can verify a token without
//! shared state.

mod cache;
#[cfg(feature = "testing")]
pub mod fuzz;
mod keys;

use crate::error::AuthError;
use anyhow::{Context as _, anyhow};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig},
};
use cache::VerifiedTokens;
use keys::{KeyFile, Keys, Method};
use serde_json::{Map, Value, json};
use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use sternpost_config::JwtOptions;
use sternpost_storage::AuthStore;

/// URL-safe base64 without padding. Like Go, it ignores unused trailing bits.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true),
);

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The user's name.
    pub user: Arc<str>,
    /// The auth revision at which the token was issued.
    pub revision: u64,
    /// The [`password_id`] at that time. Tokens from etcd have none.
    password_id: Option<Arc<str>>,
    /// The token is valid before this Unix time, in seconds. `None` means that it never expires.
    expires: Option<i64>,
    /// The token is valid from this Unix time on.
    not_before: Option<i64>,
}

/// Issues and verifies tokens.
pub struct Jwt {
    /// The configured signing method. Tokens with another `alg` are rejected.
    method: String,
    keys: Keys,
    ttl: Duration,
    verified: VerifiedTokens<Claims>,
}

/// Names a password without revealing anything about it, because its hash has a random salt.
fn password_id(hash: &[u8]) -> String {
    BASE64.encode(&digest(&SHA256, hash).as_ref()[..12])
}

fn now_secs() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}

fn read(option: &str, path: &Path) -> anyhow::Result<Option<KeyFile>> {
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let name = format!("{option} {}", path.display());
    let content =
        fs::read(path).map_err(|error| anyhow!("auth: invalid auth options: {name}: {error}"))?;
    Ok(Some(KeyFile { name, content }))
}

impl Jwt {
    /// See [`crate::Tokens::limit`].
    pub(crate) fn limit(&self, bytes: usize) {
        self.verified.limit(bytes);
    }

    /// See [`crate::Tokens::memory_bytes`].
    pub(crate) fn memory_bytes(&self) -> usize {
        self.verified.memory_bytes()
    }

    /// Loads the key files.
    pub fn load(options: &JwtOptions) -> anyhow::Result<Self> {
        let method = Method::find(&options.sign_method).context(
            "auth: invalid auth options: sign-method must be HS256, RS256, PS256, ES256, one of \
             their 384 and 512 variants, or EdDSA",
        )?;
        let public = read("pub-key", &options.public_key)?;
        let private = read("priv-key", &options.private_key)?;
        Ok(Self {
            method: options.sign_method.clone(),
            keys: Keys::new(method, private.as_ref(), public.as_ref())?,
            ttl: options.ttl,
            verified: VerifiedTokens::new(),
        })
    }

    /// Issues a token for a user who has logged in with the password that has this hash.
    pub fn sign(&self, user: &str, revision: u64, hash: &[u8]) -> Result<String, AuthError> {
        let ttl = i64::try_from(self.ttl.as_secs()).unwrap_or(i64::MAX);
        let header = json!({ "alg": self.method, "typ": "JWT" });
        let claims = json!({
            "exp": now_secs().saturating_add(ttl),
            "password_id": password_id(hash),
            "revision": revision,
            "username": user,
        });
        let mut token = BASE64.encode(header.to_string());
        token.push('.');
        BASE64.encode_string(claims.to_string(), &mut token);
        let signature = self
            .keys
            .sign(token.as_bytes())
            .ok_or(AuthError::VerifyOnlyKey)?;
        token.push('.');
        BASE64.encode_string(signature, &mut token);
        Ok(token)
    }

    /// The claims of a token, if its signature is valid and the current time is within its validity
    /// period.
    pub fn check(&self, token: &str) -> Option<Claims> {
        let verified = self
            .keys
            .is_slow()
            .then(|| self.verified.get(token))
            .flatten();
        let claims = match verified {
            Some(claims) => claims,
            None => {
                let claims = Arc::new(self.read(token)?);
                if self.keys.is_slow() {
                    self.verified.put(token, &claims);
                }
                claims
            }
        };
        let now = now_secs();
        let is_expired = claims.expires.is_some_and(|expires| now >= expires);
        let is_early = claims.not_before.is_some_and(|from| now < from);
        (!is_expired && !is_early).then(|| Claims::clone(&claims))
    }

    fn read(&self, token: &str) -> Option<Claims> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header: Map<String, Value> = decode(header)?;
        // The token must not choose the method by which it is verified.
        if header.get("alg")?.as_str()? != self.method {
            return None;
        }
        let signature = BASE64.decode(signature).ok()?;
        if !self.keys.verify(signed.as_bytes(), &signature) {
            return None;
        }
        Claims::new(&decode(claims)?)
    }
}

/// Decodes base64 and JSON. A token with more than three parts fails here, because a dot is not
/// valid in base64.
fn decode(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}

impl Claims {
    /// Whether the password of the login is gone. A token from etcd names none, so any change of
    /// users or roles may have revoked it.
    pub fn is_revoked(&self, auth: &AuthStore) -> bool {
        let Some(own) = &self.password_id else {
            return self.revision < auth.revision();
        };
        // A restore can lower the revision, so it proves nothing here.
        let user = auth.user(&self.user);
        user.is_none_or(|user| password_id(&user.password_hash) != **own)
    }

    fn new(claims: &Map<String, Value>) -> Option<Self> {
        Some(Self {
            user: claims.get("username")?.as_str()?.into(),
            revision: claims.get("revision")?.as_f64()? as u64,
            password_id: claims
                .get("password_id")
                .and_then(Value::as_str)
                .map(Arc::from),
            expires: time(claims, "exp")?,
            not_before: time(claims, "nbf")?,
        })
    }
}

/// Reads a time claim in whole seconds. The inner `None` means no limit: the claim is missing or
/// 0, as in Go. The outer `None` means that the claim is not a number and the token is invalid.
fn time(claims: &Map<String, Value>, name: &str) -> Option<Option<i64>> {
    let Some(value) = claims.get(name) else {
        return Some(None);
    };
    let secs = value.as_f64()?;
    Some((secs != 0.0).then_some(secs as i64))
}

#[cfg(test)]
mod tests;
