//! A server with the users of [`super::USERS`], all of them logged in.

use super::{USERS, log_in, restore, set_up};
use crate::client::Client;
use crate::methods::call::Caller;
use crate::target::Target;
use crate::tls::credentials::Credentials;
use std::collections::BTreeMap;
use sternpost_proto::etcdserverpb as pb;

/// A server with authentication enabled, and a token for each user.
pub struct AuthServer {
    /// The server.
    pub target: Target,
    anonymous: Client,
    tokens: BTreeMap<&'static str, String>,
}

impl AuthServer {
    /// Creates the users, enables authentication and logs everyone in.
    ///
    /// # Panics
    /// When the server rejects a request.
    pub async fn create(target: Target) -> Self {
        let client_without_token = target.client().await;
        let made = set_up(&client_without_token).await;
        made.unwrap_or_else(|status| {
            panic!("cannot create the users on {}: {status}", target.name())
        });
        let mut server = Self {
            target,
            anonymous: client_without_token,
            tokens: BTreeMap::new(),
        };
        server.log_in().await;
        restore(&server.client("root"))
            .await
            .expect("root has all permissions");
        server
    }

    /// Logs all users in again to get new tokens.
    ///
    /// # Panics
    /// When the server rejects a request.
    pub async fn log_in(&mut self) {
        for (name, _) in USERS {
            let token = log_in(&self.anonymous, name, name).await;
            let token = token.unwrap_or_else(|status| panic!("{name} can't log in: {status}"));
            self.tokens.insert(name, token);
        }
    }

    /// Enables authentication again after a test has disabled it, and logs all users in.
    ///
    /// # Panics
    /// When the server rejects a request.
    pub async fn enable(&mut self) {
        let mut auth = self.client("root").auth;
        let enabled = auth.auth_enable(pb::AuthEnableRequest {}).await;
        enabled.expect("the root user exists");
        self.log_in().await;
    }

    /// The token of a user.
    #[must_use]
    pub fn token(&self, user: &str) -> &str {
        &self.tokens[user]
    }

    /// A client without a token.
    #[must_use]
    pub fn anonymous(&self) -> &Client {
        &self.anonymous
    }

    /// A client that sends the token of a user.
    #[must_use]
    pub fn client(&self, user: &str) -> Client {
        self.anonymous.with_token(self.token(user))
    }

    /// Opens a new connection with these credentials. If `header` is given, the returned caller
    /// sends it as the authentication header of each call.
    pub async fn caller(
        &self,
        name: &'static str,
        credentials: &Credentials,
        header: Option<(&'static str, String)>,
    ) -> Caller {
        let client = Client::connect_with(self.target.endpoint(), credentials).await;
        Caller {
            name,
            endpoint: self.target.endpoint().to_owned(),
            credentials: credentials.clone(),
            wire: client.wire,
            auth_header: header,
        }
    }
}
