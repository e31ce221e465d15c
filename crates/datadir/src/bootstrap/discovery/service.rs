//! A client for the discovery service, which is an etcd or Sternpost cluster.

use hyper_util::rt::TokioIo;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use sternpost_config::Config;
use sternpost_proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    WatchResponse, auth_client::AuthClient, kv_client::KvClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use sternpost_tls::TlsDialer;
use tonic::{
    Request, Status, Streaming,
    metadata::{Ascii, MetadataValue},
    transport::{Channel, Endpoint},
};

/// A client for the discovery service.
pub struct Service {
    channel: Channel,
    /// User name and password, if the service requires authentication.
    user: Option<(String, String)>,
    /// The timeout of a request, including the time to connect.
    timeout: Duration,
}

impl Service {
    /// Creates a client from the `--discovery-*` flags. Must be called in the Tokio runtime that
    /// will run the client's requests.
    pub fn new(config: &Config) -> anyhow::Result<Self> {
        let tls = Arc::new(TlsDialer::to_discovery(config)?);
        let endpoints: Arc<[String]> = config
            .discovery_endpoints
            .iter()
            .map(|endpoint| with_scheme(endpoint, config))
            .collect();
        let attempts = AtomicUsize::new(0);
        let connect = tower::service_fn(move |_| {
            let attempt = attempts.fetch_add(1, Ordering::Relaxed);
            let (endpoints, tls) = (endpoints.clone(), tls.clone());
            async move {
                let connection = tls.dial(&endpoints[attempt % endpoints.len()]).await;
                connection.map(TokioIo::new)
            }
        });
        // This name is never resolved: the connector connects to the configured endpoints.
        let channel = Endpoint::from_static("http://discovery.sternpost")
            .connect_timeout(config.discovery_dial_timeout)
            .http2_keep_alive_interval(config.discovery_keepalive_time)
            .keep_alive_timeout(config.discovery_keepalive_timeout)
            .connect_with_connector_lazy(connect);
        Ok(Self {
            channel,
            user: user(&config.discovery_user, &config.discovery_password),
            timeout: config.discovery_dial_timeout + config.discovery_request_timeout,
        })
    }

    /// Reads a key, or the range from `key` to `range_end`.
    pub async fn range(&self, key: &str, range_end: &str) -> Result<RangeResponse, Status> {
        let request = RangeRequest {
            key: key.to_owned().into(),
            range_end: range_end.to_owned().into(),
            ..Default::default()
        };
        let request = self.timed_request(request).await?;
        let answer = KvClient::new(self.channel.clone()).range(request).await?;
        Ok(answer.into_inner())
    }

    /// Sets a key.
    pub async fn put(&self, key: &str, value: &str) -> Result<(), Status> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let request = self.timed_request(request).await?;
        let answer = KvClient::new(self.channel.clone()).put(request).await;
        answer.map(drop)
    }

    /// Watches the range from `key` to `range_end` starting at `start_revision`.
    pub async fn watch(
        &self,
        key: &str,
        range_end: &str,
        start_revision: i64,
    ) -> Result<Streaming<WatchResponse>, Status> {
        let create = WatchCreateRequest {
            key: key.to_owned().into(),
            range_end: range_end.to_owned().into(),
            start_revision,
            ..Default::default()
        };
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        // Keep the request stream open: closing it would end the watch.
        let requests = futures_util::stream::iter([create]);
        let requests = futures_util::StreamExt::chain(requests, futures_util::stream::pending());
        let requests = self.request(requests).await?;
        let answer = WatchClient::new(self.channel.clone())
            .watch(requests)
            .await?;
        Ok(answer.into_inner())
    }

    async fn timed_request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = self.request(message).await?;
        request.set_timeout(self.timeout);
        Ok(request)
    }

    /// Builds a request, with an authentication token if a user is configured. Requests are rare,
    /// so each one gets a new token.
    async fn request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        if let Some((name, password)) = &self.user {
            let mut login = Request::new(AuthenticateRequest {
                name: name.clone(),
                password: password.clone(),
            });
            login.set_timeout(self.timeout);
            let answer = AuthClient::new(self.channel.clone())
                .authenticate(login)
                .await?;
            let token: MetadataValue<Ascii> = (answer.into_inner().token)
                .parse()
                .map_err(|_| Status::unauthenticated("the auth token is not valid text"))?;
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

/// Splits `name:password`, unless the password is given separately.
fn user(user: &str, password: &str) -> Option<(String, String)> {
    let (name, password) = match user.split_once(':') {
        Some(both) if password.is_empty() => both,
        _ => (user, password),
    };
    (!name.is_empty()).then(|| (name.to_owned(), password.to_owned()))
}

/// Adds a scheme to an endpoint that has none. The scheme is `https` if any TLS option is set.
fn with_scheme(endpoint: &str, config: &Config) -> String {
    if endpoint.contains("://") {
        return endpoint.to_owned();
    }
    let files = [
        &config.discovery_cert,
        &config.discovery_key,
        &config.discovery_cacert,
    ];
    let has_files = files.iter().any(|file| !file.as_os_str().is_empty());
    let is_tls = has_files || !config.discovery_insecure_transport;
    format!("{}://{endpoint}", if is_tls { "https" } else { "http" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_flag_may_include_the_password() {
        let pair = |name: &str, password: &str| Some((name.to_owned(), password.to_owned()));
        assert_eq!(user("root:a:b", ""), pair("root", "a:b"));
        assert_eq!(user("root:a", "b"), pair("root:a", "b"));
        assert_eq!(user("", ""), None);
    }

    #[test]
    fn tls_flags_select_https() {
        let mut config = Config::default();
        assert_eq!(with_scheme("a:1", &config), "http://a:1");
        config.discovery_cacert = "ca.crt".into();
        assert_eq!(with_scheme("a:1", &config), "https://a:1");
        assert_eq!(with_scheme("http://a:1", &config), "http://a:1");
    }
}
