//! Secured servers: mutual TLS for clients and peers, users, and signed tokens.

use super::{Condition, Environment};
use crate::client::Client;
use crate::tls::credentials::Credentials;
use crate::tls::pki::Pki;
use crate::wait;
use std::sync::Arc;
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Lifetime of a token: longer than a run, so that no client has to log in twice.
const TOKEN_TTL: &str = "24h";
/// The user that suites authenticate as.
pub const ROOT: &str = "root";
/// The password of [`ROOT`].
pub const PASSWORD: &str = "conformance-Passw0rd";

/// The security settings of servers, and the credentials for their clients. The default is neither
/// TLS nor users.
#[derive(Clone, Default)]
pub struct Security {
    /// The flags for each server.
    pub flags: Vec<String>,
    /// The credentials of the suite's clients.
    pub credentials: Credentials,
    has_users: bool,
    secures_members: bool,
    // Keeps the files that the flags refer to from being deleted.
    _files: Option<Arc<Pki>>,
}

impl Security {
    /// Creates security settings from server flags. `files` holds the certificates and keys that
    /// the flags refer to.
    #[must_use]
    pub fn by(files: &Arc<Pki>, flags: Vec<String>, credentials: Credentials) -> Self {
        let of_members = |flag: &String| {
            flag.starts_with("--peer-cert-file") || flag.starts_with("--peer-auto-tls")
        };
        Self {
            secures_members: flags.iter().any(of_members),
            flags,
            credentials,
            has_users: false,
            _files: Some(Arc::clone(files)),
        }
    }

    /// Copies the settings for another server. The copy has no authentication token.
    #[must_use]
    pub fn without_token(&self) -> Self {
        Self {
            credentials: self.credentials.without_token(),
            ..self.clone()
        }
    }

    /// Uses `https` for peer URLs even though `flags` don't enable TLS. This is for suites that
    /// enable TLS with environment variables.
    #[must_use]
    pub fn with_secured_members(mut self) -> Self {
        self.secures_members = true;
        self
    }

    /// Connections without TLS, but with authentication.
    #[must_use]
    pub fn by_passwords() -> Self {
        Self::default().with_users()
    }

    /// Adds authentication.
    #[must_use]
    pub fn with_users(mut self) -> Self {
        self.flags.push("--bcrypt-cost=4".to_owned());
        self.has_users = true;
        self
    }

    /// The settings for servers on these hosts: mutual TLS and users if the test environment has
    /// the condition `Secured`, and otherwise the default.
    #[must_use]
    pub fn of(environment: &Environment, hosts: impl IntoIterator<Item = String>) -> Self {
        if !environment.has(Condition::Secured) {
            return Self::default();
        }
        let files = Arc::new(Pki::new());
        let mut flags = files.mutual(hosts);
        flags.push(files.tokens(TOKEN_TTL));
        // The certificate's common name is not a user name, so a request without a token has no
        // permissions.
        let credentials = files.client("conformance");
        Self::by(&files, flags, credentials).with_users()
    }

    /// The peer URL for `host:port`.
    #[must_use]
    pub fn peer_url(&self, address: &str) -> String {
        let scheme = if self.secures_members {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{address}")
    }

    /// Creates the user [`ROOT`], enables authentication and logs in, if the settings include
    /// users.
    ///
    /// # Panics
    /// When a request fails.
    pub fn enable_auth(&self, endpoint: &str) {
        if !self.has_users || self.credentials.token().is_some() {
            return;
        }
        let token = wait::block_on(|| async {
            log_in(Client::connect_with(endpoint, &self.credentials).await).await
        });
        let token =
            token.unwrap_or_else(|status| panic!("authentication can't be enabled: {status}"));
        self.credentials.log_in(&token);
    }
}

async fn log_in(client: Client) -> Result<String, Status> {
    crate::tls::secrets::note(PASSWORD);
    let mut auth = client.auth;
    let user = pb::AuthUserAddRequest {
        name: ROOT.to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    auth.user_add(user).await?;
    let grant = pb::AuthUserGrantRoleRequest {
        user: ROOT.to_owned(),
        role: ROOT.to_owned(),
    };
    auth.user_grant_role(grant).await?;
    auth.auth_enable(pb::AuthEnableRequest {}).await?;
    let login = pb::AuthenticateRequest {
        name: ROOT.to_owned(),
        password: PASSWORD.to_owned(),
    };
    Ok(auth.authenticate(login).await?.into_inner().token)
}
