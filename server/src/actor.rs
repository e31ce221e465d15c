//! The caller of a request. Every function that reads, proposes or watches takes an [`Actor`], so
//! code that bypasses admission control doesn't compile.
//!
//! For a client's call, admission control (`rpc`) creates the actor from the client's connection
//! and credentials. [`Actor::System`] stands for this member's own work.
//!
//! Example: `etcdctl --user ann:pw get a` sends a token. Admission control stores the token in the
//! actor without verifying it. When the range is read, [`Actor::check_permission`] resolves the
//! token to the user `ann` and checks that user's permissions in the view (snapshot of the store)
//! that serves the range.

use crate::{audit::AuditContext, error::ApiError, memory::ConnectionMemory};
use serde_json::Value;
use std::{fmt, net::SocketAddr, sync::Arc};
use sternpost_auth::{AuthError, AuthenticatedUser, Credentials};
use sternpost_inspect::{Caller, ClientMeter};
use sternpost_storage::{AuthInfo, AuthStore, ReadView, Rights};
use tonic::Code;

/// Properties of a client's connection, known once it is accepted.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    /// The client's address; `None` for a Unix socket.
    pub remote: Option<SocketAddr>,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
    /// The common name of the client's certificate, empty if the certificate has none. `None` if
    /// the client presented no certificate.
    pub certificate: Option<Arc<str>>,
    /// Tracks the memory that the connection's calls hold.
    pub account: ConnectionMemory,
}

/// The caller of a request.
#[derive(Clone, Debug)]
pub enum Actor {
    /// A remote client.
    Client(Client),
    /// This member itself: it expires leases, raises alarms, compacts, and publishes its name and
    /// URLs.
    System,
}

/// A remote client that makes a call.
#[derive(Clone, Debug)]
pub struct Client {
    /// The client's credentials. `None` if the client sent none, or if the call will never check
    /// them.
    pub credentials: Option<Arc<Credentials>>,
    /// The connection of the call.
    pub connection: Connection,
    /// Whether the call came through the JSON gateway.
    pub by_gateway: bool,
    /// The audit context for the individual requests of a stream; `None` without an audit log.
    pub audit: Option<Arc<AuditContext>>,
    /// Records the call in the per-client usage statistics, if enabled.
    pub meter: Option<Arc<ClientMeter>>,
}

impl Client {
    /// The names of this client. A token that isn't valid in `auth` names no user.
    pub fn caller(&self, auth: &AuthStore) -> Caller {
        let credentials = self.credentials.as_ref().filter(|_| auth.is_enabled());
        let login = credentials.and_then(|it| it.authenticate_ongoing(auth).ok());
        Caller {
            user: login.map(|it| it.user),
            certificate: self.connection.certificate.clone(),
            address: self.connection.remote.map(|it| it.ip()),
        }
    }
}

/// The part of an actor that permission checks need. It is cheap to clone, so work that outlives
/// the request can keep it.
#[derive(Clone, Debug)]
pub enum Principal {
    /// A client with these credentials, or with none.
    Client(Option<Arc<Credentials>>),
    /// This member itself, which may do everything.
    System,
}

impl Actor {
    /// The principal for later permission checks.
    pub fn principal(&self) -> Principal {
        match self {
            Self::Client(client) => Principal::Client(client.credentials.clone()),
            Self::System => Principal::System,
        }
    }

    /// The client's credentials, if any.
    pub fn credentials(&self) -> Option<&Credentials> {
        match self {
            Self::Client(client) => client.credentials.as_deref(),
            Self::System => None,
        }
    }

    /// The memory tracker of the client's connection; for `System`, a tracker that counts nothing.
    pub fn account(&self) -> ConnectionMemory {
        match self {
            Self::Client(client) => client.connection.account.clone(),
            Self::System => ConnectionMemory::default(),
        }
    }

    /// Writes one request of a stream and its result to the audit log, if auditing is enabled.
    pub fn audit(&self, what: impl FnOnce() -> Value, code: Code) {
        if let Self::Client(client) = self
            && let Some(audit_context) = &client.audit
            // These calls watch while they wait. A line would look as if they had succeeded.
            && !matches!(audit_context.method.rsplit('/').next(), Some("Lock" | "Campaign"))
        {
            audit_context.write_line(what(), code, None);
        }
    }

    /// Adds the fields of an object to the result in the call's audit line, if auditing is enabled.
    pub fn audit_result(&self, fields: impl FnOnce() -> Value) {
        if let Self::Client(client) = self
            && let Some(audit_context) = &client.audit
            && let Value::Object(fields) = fields()
        {
            audit_context.result.lock().extend(fields);
        }
    }

    /// See [`Principal::check_permission`].
    pub fn check_permission<E>(
        &self,
        view: &ReadView,
        check: impl FnOnce(&Rights<'_>) -> Result<(), E>,
    ) -> Result<(), ApiError>
    where
        ApiError: From<E>,
    {
        match self {
            Self::Client(client) if view.auth().is_enabled() => check_with_rights(
                client.credentials.as_deref(),
                Credentials::authenticate,
                view,
                check,
            ),
            _ => Ok(()),
        }
    }

    /// The user name and auth revision to store in the header of a proposed command. The apply step
    /// checks permissions with both. The name is empty if there is no user or if authentication is
    /// disabled. The closure `view` must return the newest view of the store.
    pub fn proposal_identity(
        &self,
        view: impl FnOnce() -> Arc<ReadView>,
    ) -> Result<(String, u64), ApiError> {
        let Self::Client(Client {
            credentials: Some(credentials),
            ..
        }) = self
        else {
            return Ok((String::new(), 0));
        };
        let view = view();
        if !view.auth().is_enabled() {
            return Ok((String::new(), 0));
        }
        let login = credentials.authenticate(view.auth())?;
        Ok((login.user.to_string(), login.revision))
    }
}

impl Principal {
    /// Runs the permission check `check` with the caller's rights in `view`. Everything is
    /// permitted while authentication is disabled.
    pub fn check_permission<E>(
        &self,
        view: &ReadView,
        check: impl FnOnce(&Rights<'_>) -> Result<(), E>,
    ) -> Result<(), ApiError>
    where
        ApiError: From<E>,
    {
        match self {
            Self::Client(credentials) if view.auth().is_enabled() => check_with_rights(
                credentials.as_deref(),
                Credentials::authenticate,
                view,
                check,
            ),
            _ => Ok(()),
        }
    }

    /// Like [`Principal::check_permission`], for an operation that was permitted when it started,
    /// such as a watch. The check uses the user that was resolved when the operation started, even
    /// if the token has expired since then. It fails if the credential was revoked.
    pub fn recheck_permission<E>(
        &self,
        view: &ReadView,
        check: impl FnOnce(&Rights<'_>) -> Result<(), E>,
    ) -> Result<(), ApiError>
    where
        ApiError: From<E>,
    {
        match self {
            Self::Client(credentials) if view.auth().is_enabled() => check_with_rights(
                credentials.as_deref(),
                Credentials::authenticate_ongoing,
                view,
                check,
            ),
            _ => Ok(()),
        }
    }
}

/// Not inlined, to keep callers small: with authentication disabled, this function never runs.
#[inline(never)]
fn check_with_rights<E>(
    credentials: Option<&Credentials>,
    login: impl FnOnce(&Credentials, &AuthStore) -> Result<AuthenticatedUser, AuthError>,
    view: &ReadView,
    check: impl FnOnce(&Rights<'_>) -> Result<(), E>,
) -> Result<(), ApiError>
where
    ApiError: From<E>,
{
    let login = credentials
        .map(|credentials| login(credentials, view.auth()))
        .transpose()?;
    let auth_info = login
        .as_ref()
        .map_or(AuthInfo::default(), |login| AuthInfo {
            user: &login.user,
            revision: login.revision,
        });
    Ok(check(&view.rights(auth_info))?)
}

/// Formats the actor for log messages.
impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Client(client) = self else {
            return f.write_str("this member");
        };
        let Connection {
            remote,
            certificate,
            ..
        } = &client.connection;
        match remote {
            Some(address) => write!(f, "{address}")?,
            None => f.write_str("a local socket")?,
        }
        if let Some(user) = client
            .credentials
            .as_ref()
            .and_then(|credentials| credentials.resolved_user())
        {
            write!(f, ", user {user}")?;
        }
        if let Some(name) = certificate {
            write!(f, ", certificate {name}")?;
        }
        if client.by_gateway {
            f.write_str(", by the gateway")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_auth::{RawCredential, TokenVerifier};

    /// Accepts every token and uses its text as the user name.
    struct AcceptAllTokens;

    impl TokenVerifier for AcceptAllTokens {
        fn login(&self, token: &str, auth: &AuthStore) -> Result<AuthenticatedUser, AuthError> {
            Ok(AuthenticatedUser {
                user: token.into(),
                revision: auth.revision(),
            })
        }
    }

    #[test]
    fn display_shows_address_user_certificate_and_gateway() {
        let mut client = Client {
            meter: None,
            credentials: None,
            connection: Connection::default(),
            by_gateway: false,
            audit: None,
        };
        let displayed = |client: &Client| Actor::Client(client.clone()).to_string();
        assert_eq!(displayed(&client), "a local socket");
        client.connection.remote = Some(([10, 0, 0, 1], 5000).into());
        assert_eq!(displayed(&client), "10.0.0.1:5000");
        client.connection.certificate = Some("ops".into());
        let credentials = Arc::new(Credentials::new(
            RawCredential::Token("root".into()),
            Arc::new(AcceptAllTokens),
        ));
        client.credentials = Some(credentials.clone());
        client.by_gateway = true;
        assert_eq!(
            displayed(&client),
            "10.0.0.1:5000, certificate ops, by the gateway",
            "the user is not resolved yet"
        );
        credentials.authenticate(&AuthStore::default()).unwrap();
        assert_eq!(
            displayed(&client),
            "10.0.0.1:5000, user root, certificate ops, by the gateway"
        );
        let credentials = Credentials::new(
            RawCredential::Token("canary".into()),
            Arc::new(AcceptAllTokens),
        );
        assert!(!format!("{credentials:?}").contains("canary"));
    }
}
