//! Authentication: issues and verifies tokens, hashes and verifies passwords.
//!
//! Authorization is decided by `sternpost_storage::Rights`, which each view of the state machine
//! provides. Nothing in this crate is persistent. Tokens are not revoked individually. Instead, a
//! token is invalid once its user is deleted or has another password. A simple token is also invalid
//! if authentication was enabled again after the login.
//!
//! There are two kinds of tokens, selected by `--auth-token`:
//!
//! | kind | example | verified by |
//! |---|---|---|
//! | simple | `kXoJbYZtRmQwErTy.17` | the login, which all members apply from the log |
//! | JWT | `eyJhbGciOi...` | its signature |

mod credentials;
mod error;
mod extract;
mod jwt;
mod passwords;
mod simple;

pub use credentials::{AuthenticatedUser, Credentials, RawCredential, TokenVerifier};
pub use error::AuthError;
pub use extract::extract_credential;
pub use jwt::Jwt;
#[cfg(feature = "testing")]
pub use jwt::fuzz::fuzz_token;
pub use passwords::{Passwords, salt_of, with_salt};
pub use simple::{NewToken, SimpleTokens};

use anyhow::anyhow;
use sternpost_config::{AuthToken, Config};
use sternpost_proto::internal;
use sternpost_storage::AuthStore;

/// Issues and verifies the tokens of this member.
pub enum Tokens {
    /// Random tokens. Logins are replicated through the log, so all members know them.
    Simple(SimpleTokens),
    /// Signed tokens. Any member with the key can verify them.
    Jwt(Box<Jwt>),
}

impl Tokens {
    /// Creates the token provider that `--auth-token` selects. The error says why the keys are
    /// unusable.
    pub fn load(config: &Config) -> anyhow::Result<Self> {
        match &config.auth_token {
            AuthToken::Simple => Ok(Self::Simple(SimpleTokens::new(config.auth_token_ttl))),
            AuthToken::Jwt(options) => Jwt::load(options)
                .map(|jwt| Self::Jwt(Box::new(jwt)))
                .map_err(|error| anyhow!("--auth-token: {error}")),
        }
    }

    /// Limits the memory of the known tokens. New tokens displace those that no longer fit.
    pub fn limit(&self, bytes: usize) {
        match self {
            Self::Simple(tokens) => tokens.limit(bytes),
            Self::Jwt(jwt) => jwt.limit(bytes),
        }
    }

    /// The memory that the known tokens take.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Simple(tokens) => tokens.memory_bytes(),
            Self::Jwt(jwt) => jwt.memory_bytes(),
        }
    }

    /// Records a login that was applied from log entry `index`.
    pub fn record_login(&self, index: u64, login: &internal::Login) {
        if let Self::Simple(tokens) = self {
            tokens.record_login(index, login);
        }
    }

    /// Whether this member must catch up with the log before it can verify the token. That is the
    /// case if the token may depend on a log entry that this member has not applied yet. `applied`
    /// is the number of applied entries.
    pub fn needs_catch_up(
        &self,
        token: &str,
        applied: u64,
        auth_revision: impl FnOnce() -> u64,
    ) -> bool {
        match self {
            Self::Simple(tokens) => tokens.may_follow(token, applied),
            Self::Jwt(jwt) => jwt
                .check(token)
                .is_some_and(|claims| claims.revision > auth_revision()),
        }
    }
}

impl TokenVerifier for Tokens {
    fn login(&self, token: &str, auth: &AuthStore) -> Result<AuthenticatedUser, AuthError> {
        let login = match self {
            Self::Simple(tokens) => tokens.user(token, auth).map(|user| AuthenticatedUser {
                user,
                revision: auth.revision(),
            }),
            Self::Jwt(jwt) => match jwt.check(token) {
                Some(claims) if claims.is_revoked(auth) => return Err(AuthError::OldRevision),
                claims => claims.map(|claims| AuthenticatedUser {
                    user: claims.user,
                    revision: claims.revision,
                }),
            },
        };
        login.ok_or(AuthError::InvalidToken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client gets its token as soon as one member has applied the login. Before another member
    /// verifies the token, it must wait until it has applied the login too.
    #[test]
    fn token_needs_catch_up_until_its_login_is_applied() {
        let tokens = Tokens::load(&Config::default()).unwrap();
        let token = NewToken::generate().with_index(7);
        // Log indexes start at 0, so the login at index 7 is applied once 8 entries are.
        assert!(tokens.needs_catch_up(&token, 7, || 0));
        // In etcd's form, the token names the index before its login.
        assert!(tokens.needs_catch_up(&token, 8, || 0));
        tokens.record_login(7, &sternpost_proto::internal::Login::default());
        assert!(!tokens.needs_catch_up(&token, 8, || 0));
    }
}
