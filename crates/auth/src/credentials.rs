//! Credentials of a client: a token, or the common name of a verified certificate.
//!
//! The server's admission layer stores the credentials of a call in the call's `Actor` (the
//! description of the caller). The credentials are resolved to a user only when the request checks
//! permissions, for two reasons. First, etcd validates a request before it authenticates the
//! caller. Second, a follower may not yet have applied the log entry of the login that issued the
//! token. It may apply that entry while the request is waiting.

use crate::error::AuthError;
use bytes::Bytes;
use std::{
    fmt,
    sync::{Arc, OnceLock},
};
use sternpost_storage::AuthStore;

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedUser {
    /// The user's name. The user may have been deleted since.
    pub user: Arc<str>,
    /// The auth revision at which the user was authenticated.
    pub revision: u64,
}

/// Resolves tokens to users.
pub trait TokenVerifier: Send + Sync {
    /// Returns the token's user, or an error if the token is not valid in `auth`. Calling this
    /// method counts as a use of the token, and extends the token's lifetime.
    fn login(&self, token: &str, auth: &AuthStore) -> Result<AuthenticatedUser, AuthError>;
}

/// A credential as the client sent it.
pub enum RawCredential {
    /// An auth token, not verified yet.
    Token(Box<str>),
    /// The common name of a certificate that was verified in the TLS handshake.
    Certificate(Arc<str>),
}

/// A client's credential and the verifier that resolves it to a user.
pub struct Credentials {
    credential: RawCredential,
    verifier: Arc<dyn TokenVerifier>,
    known: OnceLock<Known>,
}

/// The result of the first successful resolution.
struct Known {
    user: Arc<str>,
    /// The store's auth revision at that time.
    revision: u64,
    /// See [`Credentials::basis`].
    basis: Option<Bytes>,
}

impl Credentials {
    /// Stores a credential without resolving it.
    pub fn new(credential: RawCredential, verifier: Arc<dyn TokenVerifier>) -> Self {
        Self {
            credential,
            verifier,
            known: OnceLock::new(),
        }
    }

    /// Resolves the credential to a user.
    pub fn authenticate(&self, auth: &AuthStore) -> Result<AuthenticatedUser, AuthError> {
        self.known_user(auth)?;
        let login = match &self.credential {
            RawCredential::Token(token) => self.verifier.login(token, auth)?,
            RawCredential::Certificate(name) => AuthenticatedUser {
                user: name.clone(),
                revision: auth.revision(),
            },
        };
        self.known.get_or_init(|| Known {
            user: login.user.clone(),
            revision: auth.revision(),
            basis: self.basis(&login.user, auth).cloned(),
        });
        Ok(login)
    }

    /// Like [`Credentials::authenticate`], but for an operation that has already started. A user
    /// that was resolved earlier stays valid if the token has only expired.
    pub fn authenticate_ongoing(&self, auth: &AuthStore) -> Result<AuthenticatedUser, AuthError> {
        match self.known_user(auth)? {
            None => self.authenticate(auth),
            Some(user) => Ok(AuthenticatedUser {
                user: user.clone(),
                revision: auth.revision(),
            }),
        }
    }

    /// The user that was resolved earlier. Fails if the credential has been revoked since.
    fn known_user(&self, auth: &AuthStore) -> Result<Option<&Arc<str>>, AuthError> {
        match self.known.get() {
            Some(Known {
                user,
                revision,
                basis: Some(basis),
            }) if auth.revision() > *revision && self.basis(user, auth) != Some(basis) => {
                Err(AuthError::Revoked)
            }
            known => Ok(known.map(|it| &it.user)),
        }
    }

    /// What the credential depends on: its user, and for a token also that user's password.
    fn basis<'a>(&self, user: &str, auth: &'a AuthStore) -> Option<&'a Bytes> {
        static NO_PASSWORD: Bytes = Bytes::new();
        let hash = &auth.user(user)?.password_hash;
        Some(self.token().map_or(&NO_PASSWORD, |_| hash))
    }

    /// The token; `None` for a certificate.
    pub fn token(&self) -> Option<&str> {
        match &self.credential {
            RawCredential::Token(token) => Some(token),
            RawCredential::Certificate(_) => None,
        }
    }

    /// The user, if the credential was ever resolved.
    pub fn resolved_user(&self) -> Option<&Arc<str>> {
        self.known.get().map(|it| &it.user)
    }
}

/// Omits the token, so that it never reaches a log.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.credential {
            RawCredential::Token(_) => "token",
            RawCredential::Certificate(_) => "certificate",
        };
        f.debug_struct("Credentials")
            .field("credential", &kind)
            .field("known", &self.resolved_user())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Resolves every token to `ann` while `is_valid` is set.
    #[derive(Default)]
    struct FakeVerifier {
        is_valid: AtomicBool,
    }

    impl TokenVerifier for FakeVerifier {
        fn login(&self, _: &str, auth: &AuthStore) -> Result<AuthenticatedUser, AuthError> {
            if !self.is_valid.load(Ordering::Relaxed) {
                return Err(AuthError::InvalidToken);
            }
            Ok(AuthenticatedUser {
                user: "ann".into(),
                revision: auth.revision(),
            })
        }
    }

    #[test]
    fn certificate_name_is_not_a_token() {
        let with = |credential| Credentials::new(credential, Arc::new(FakeVerifier::default()));
        let token = with(RawCredential::Token("a.1".into()));
        assert_eq!(token.token(), Some("a.1"));
        assert_eq!(with(RawCredential::Certificate("ops".into())).token(), None);
    }

    #[test]
    fn resolved_user_is_kept_after_the_token_expires() {
        let (auth, verifier) = (AuthStore::default(), Arc::new(FakeVerifier::default()));
        let credentials = Credentials::new(RawCredential::Token("a.1".into()), verifier.clone());
        let invalid = Err(AuthError::InvalidToken);
        assert_eq!(credentials.authenticate_ongoing(&auth), invalid);
        assert_eq!(credentials.resolved_user(), None);

        verifier.is_valid.store(true, Ordering::Relaxed);
        let ann = credentials.authenticate(&auth).unwrap();

        verifier.is_valid.store(false, Ordering::Relaxed);
        assert_eq!(credentials.authenticate(&auth), invalid);
        assert_eq!(credentials.resolved_user(), Some(&ann.user));
        assert_eq!(credentials.authenticate_ongoing(&auth), Ok(ann));
    }
}
