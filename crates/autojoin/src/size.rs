//! The intended size of the cluster. It comes from a flag, or from the replica count of a
//! Kubernetes StatefulSet.
//!
//! A pod gets the same signal for a restart and for a scale-down. Only the StatefulSet's replica
//! count distinguishes the two cases.

use crate::survey::{RESPONSE_TIMEOUT, Survey};
use anyhow::anyhow;
use http::{
    Request, Response, StatusCode,
    header::{AUTHORIZATION, HOST},
};
use std::{env, fs, io, path::Path, sync::OnceLock};
use sternpost_config::Config;
use sternpost_raft::roster::ListedMember;
use sternpost_tls::{ClientFiles, TlsDialer, fetch};

/// Kubernetes mounts the pod's credentials here.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The intended size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// This many members, regardless of their names.
    Members(u64),
    /// The members are `count` pods, whose ordinals begin at `first`.
    Replicas { first: u64, count: u64 },
}

impl Size {
    pub fn count(self) -> u64 {
        let (Self::Members(count) | Self::Replicas { count, .. }) = self;
        count
    }

    /// Whether the StatefulSet has a pod with this name; `None` if names don't tell.
    pub fn has_pod(self, name: &str) -> Option<bool> {
        let Self::Replicas { first, count } = self else {
            return None;
        };
        Some((first..first.saturating_add(count)).contains(&ordinal(name)?))
    }

    /// The members that are eligible to be removed next.
    pub fn surplus(self, members: &[ListedMember]) -> Vec<u64> {
        let is_surplus = |member: &&ListedMember| match self {
            // Scaling to zero stops the cluster, which must be able to start again.
            Self::Replicas { count: 0, .. } => false,
            Self::Replicas { .. } => self.has_pod(&member.name) == Some(false),
            Self::Members(count) => {
                let others = members
                    .iter()
                    .filter(|it| it.is_voter && it.id != member.id);
                others.count() as u64 >= count
            }
        };
        members.iter().filter(is_surplus).map(|it| it.id).collect()
    }
}

/// The number at the end of a pod's name.
pub fn ordinal(name: &str) -> Option<u64> {
    name.rsplit_once('-')?.1.parse().ok()
}

/// Finds the intended size.
pub struct SizeSource {
    flag: u64,
    stateful_set: String,
    api_server: OnceLock<anyhow::Result<TlsDialer>>,
}

impl SizeSource {
    pub fn new(config: &Config) -> Self {
        Self {
            flag: config.sternpost_cluster_size,
            stateful_set: config.sternpost_statefulset.clone(),
            api_server: OnceLock::new(),
        }
    }

    /// The intended size. If the members' flags disagree, the largest value wins.
    pub async fn get(&self, survey: &Survey) -> anyhow::Result<Size> {
        if self.stateful_set.is_empty() {
            return Ok(Size::Members(
                survey
                    .statuses()
                    .map(|it| it.size)
                    .fold(self.flag, u64::max),
            ));
        }
        let replicas = tokio::time::timeout(RESPONSE_TIMEOUT, self.replicas()).await;
        let replicas = replicas.unwrap_or_else(|elapsed| Err(elapsed.into()));
        replicas.map_err(|error| {
            anyhow!("--sternpost-statefulset: can't read the scale of {} from the Kubernetes API server: {error}; allow the request, or use --sternpost-cluster-size (in the chart: rbac.create=false)", self.stateful_set)
        })
    }

    /// Only the StatefulSet has the first ordinal. Older roles allow only its subresource `scale`.
    async fn replicas(&self) -> io::Result<Size> {
        let response = self.request("").await?;
        match response.status() {
            StatusCode::FORBIDDEN => parse_size(&self.request("/scale").await?),
            _ => parse_size(&response),
        }
    }

    /// Requests the StatefulSet or a subresource.
    async fn request(&self, subresource: &str) -> io::Result<Response<String>> {
        let variable =
            |name| env::var(name).map_err(|_| io::Error::other(format!("{name} is not set")));
        let (host, port) = (
            variable("KUBERNETES_SERVICE_HOST")?,
            variable("KUBERNETES_SERVICE_PORT")?,
        );
        let authority = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let account = Path::new(SERVICE_ACCOUNT);
        let dialer = self.api_server.get_or_init(|| {
            let files = ClientFiles {
                authorities: Some(account.join("ca.crt")),
                ..ClientFiles::default()
            };
            TlsDialer::of_client(files).map(TlsDialer::for_http1)
        });
        let dialer = dialer
            .as_ref()
            .map_err(|error| io::Error::other(error.to_string()))?;
        let path = format!(
            "/apis/apps/v1/namespaces/{}/statefulsets/{}{subresource}",
            fs::read_to_string(account.join("namespace"))?.trim(),
            self.stateful_set,
        );
        let token = fs::read_to_string(account.join("token"))?;
        let request = Request::get(path)
            .header(HOST, &authority)
            .header(AUTHORIZATION, format!("Bearer {}", token.trim()));
        fetch(dialer.call(&authority).await?, request, RESPONSE_BYTES_MAX).await
    }
}

fn parse_size(response: &Response<String>) -> io::Result<Size> {
    let object: serde_json::Value = serde_json::from_str(response.body()).unwrap_or_default();
    if object["kind"] == "StatefulSet" || object["kind"] == "Scale" {
        // Kubernetes omits both numbers if they are 0.
        Ok(Size::Replicas {
            first: object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0),
            count: object["spec"]["replicas"].as_u64().unwrap_or(0),
        })
    } else {
        Err(io::Error::other(format!(
            "{:?} {}",
            response.version(),
            response.status()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surplus_members_depend_on_the_source() {
        let members = [0, 1, 2].map(|id| ListedMember {
            id,
            name: format!("my-etcd-{id}"),
            is_voter: true,
            ..ListedMember::default()
        });
        let replicas = |first, count| Size::Replicas { first, count };
        assert_eq!(replicas(0, 1).surplus(&members), [1, 2]);
        assert_eq!(replicas(1, 2).surplus(&members), [0]);
        assert_eq!(Size::Members(2).surplus(&members), [0, 1, 2]);
        for size in [replicas(0, 0), replicas(0, 3), Size::Members(3)] {
            assert!(size.surplus(&members).is_empty(), "{size:?}");
        }
    }

    #[test]
    fn an_error_is_not_zero_replicas() {
        let parse = |status: u16, body: &str| {
            parse_size(
                &Response::builder()
                    .status(status)
                    .body(body.into())
                    .unwrap(),
            )
        };
        assert_eq!(
            parse(200, r#"{"kind":"Scale","spec":{}}"#).unwrap().count(),
            0
        );
        let set = r#"{"kind":"StatefulSet","spec":{"replicas":3,"ordinals":{"start":1}}}"#;
        assert_eq!(
            parse(200, set).unwrap(),
            Size::Replicas { first: 1, count: 3 }
        );
        let refused = parse(403, r#"{"kind":"Status"}"#).unwrap_err();
        assert_eq!(refused.to_string(), "HTTP/1.1 403 Forbidden");
    }
}
