//! The settings that all connections of a command share.

use super::{Endpoint, RemoteError, dial::Dialer};
use anyhow::anyhow;
use std::{sync::Arc, time::Duration};
use sternpost_migrate::Login;
use sternpost_raft::peer::GrpcTransport;

/// A running cluster, and the credentials for it.
pub struct RemoteCluster {
    /// The endpoints that the user has named.
    pub urls: Vec<String>,
    pub(super) dialer: Arc<Dialer>,
    pub(super) transport: GrpcTransport,
    pub(super) login: Option<Login>,
    pub(super) token: Option<String>,
    pub(super) command_timeout: Duration,
    pub(super) debug: bool,
}

/// All endpoints, for a request that any Sternpost member can answer.
pub struct Endpoints<'a>(Vec<Endpoint<'a>>);

impl RemoteCluster {
    /// Must be called in the runtime that sends the requests.
    pub fn endpoints(&self) -> Endpoints<'_> {
        Endpoints(
            self.urls
                .iter()
                .map(|url| Endpoint::new(self, url))
                .collect(),
        )
    }
}

impl Endpoints<'_> {
    /// Asks the endpoints in turn, until one answers.
    pub async fn ask<T>(
        &self,
        request: impl AsyncFn(&Endpoint<'_>) -> Result<T, RemoteError>,
    ) -> anyhow::Result<T> {
        let mut errors = Vec::<(&str, String)>::new();
        for endpoint in &self.0 {
            let error = match request(endpoint).await {
                Ok(answer) => return Ok(answer),
                Err(RemoteError::Unimplemented) => {
                    "this command needs Sternpost 0.2 or later".to_owned()
                }
                Err(error) => error.to_string(),
            };
            if errors.iter().all(|(_, known)| *known != error) {
                errors.push((endpoint.url, error));
            }
        }
        let lines = errors.iter().map(|(url, error)| format!("{url}: {error}"));
        Err(anyhow!(Vec::from_iter(lines).join("; ")))
    }
}
