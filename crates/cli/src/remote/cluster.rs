//! The settings that all connections of a command share.

use super::{Endpoint, KeyError, RemoteError, dial::Dialer};
use anyhow::anyhow;
use std::{sync::Arc, time::Duration};
use sternpost_migrate::Login;
use sternpost_proto::etcdserverpb::RangeRequest;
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

impl<'a> Endpoints<'a> {
    /// The first endpoint that serves linearizable reads.
    pub async fn first_serving(self) -> anyhow::Result<Endpoint<'a>> {
        let read = RangeRequest {
            key: vec![0].into(),
            ..Default::default()
        };
        let serves = async |it: &Endpoint<'_>| match it.count(read.clone()).await {
            Ok(_) | Err(KeyError::Denied) => Ok(it.url.to_owned()),
            Err(error) => Err(RemoteError::Failed(error.to_string())),
        };
        let url = self.ask(serves).await?;
        let found = self.0.into_iter().find(|it| it.url == url);
        Ok(found.expect("one of them has answered"))
    }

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
                    "this command needs a server that runs Sternpost".to_owned()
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
