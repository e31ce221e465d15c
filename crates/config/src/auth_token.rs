//! `--auth-token`: the type of authentication tokens, and how JWTs are signed.

use super::values::{Format, ValueError, duration};
use std::{path::PathBuf, time::Duration};

/// The time to live of a JWT if the flag has no `ttl`.
const JWT_TTL: Duration = Duration::from_secs(300);

/// The type of authentication tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// Random tokens. Each member records a login when it applies the login's log entry.
    Simple,
    /// Signed JSON Web Tokens.
    Jwt(JwtOptions),
}

/// The options for signing JWTs. Keys are given as file paths, and parsing doesn't read the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtOptions {
    /// The JWT name of the algorithm, such as `RS256`.
    pub sign_method: String,
    /// File with the public key; empty for none.
    pub public_key: PathBuf,
    /// File with the private key, or with the secret; empty for none.
    pub private_key: PathBuf,
    /// The time to live of a token.
    pub ttl: Duration,
}

impl Format for AuthToken {
    type Value = Self;
    const PLACEHOLDER: &'static str = "simple|jwt,pub-key=...,priv-key=...,sign-method=...,ttl=...";
    const CHECKED_LATE: bool = true;

    fn parse(text: &str) -> Result<Self, ValueError> {
        // Errors don't quote the value, because it may be a secret that was passed by mistake.
        let wrong = |what: &'static str| {
            ValueError::Invalid(format!("auth: invalid auth options: --auth-token {what}"))
        };
        let mut parts = text.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options = JwtOptions {
            sign_method: String::new(),
            public_key: PathBuf::new(),
            private_key: PathBuf::new(),
            ttl: JWT_TTL,
        };
        let mut given = Vec::new();
        for part in parts {
            let mut pair = part.split('=');
            let (Some(name), Some(value), None) = (pair.next(), pair.next(), pair.next()) else {
                return Err(wrong("has an option that is not name=value"));
            };
            if given.contains(&name) {
                return Err(wrong("has a duplicate option"));
            }
            given.push(name);
            match name {
                "sign-method" => options.sign_method = value.to_owned(),
                "pub-key" => options.public_key = value.into(),
                "priv-key" => options.private_key = value.into(),
                "ttl" if value.is_empty() => {}
                "ttl" => {
                    let ttl = duration(value);
                    options.ttl = ttl.map_err(|_| wrong("has an invalid ttl"))?;
                }
                // etcd ignores unknown options, too.
                _ => {}
            }
        }
        match kind {
            "simple" => Ok(Self::Simple),
            "jwt" => Ok(Self::Jwt(options)),
            _ => Err(wrong("must begin with simple or jwt")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_pairs() {
        assert_eq!(AuthToken::parse("simple"), Ok(AuthToken::Simple));
        assert_eq!(AuthToken::parse("simple,x=y"), Ok(AuthToken::Simple));
        let text = "jwt,pub-key=/a,priv-key=/b,sign-method=RS256,ttl=10m,other=1";
        let jwt = JwtOptions {
            sign_method: "RS256".to_owned(),
            public_key: "/a".into(),
            private_key: "/b".into(),
            ttl: Duration::from_secs(600),
        };
        assert_eq!(AuthToken::parse(text), Ok(AuthToken::Jwt(jwt)));
        for wrong in [
            "canary",
            "jwt,",
            "jwt,canary",
            "jwt,a=b=canary",
            "jwt,ttl=canary",
            "jwt,canary=b,canary=b",
            "simple,canary",
        ] {
            let error = AuthToken::parse(wrong).expect_err(wrong).to_string();
            assert!(error.starts_with("auth: invalid auth options"), "{error}");
            assert!(!error.contains("canary"), "{error}");
        }
    }
}
