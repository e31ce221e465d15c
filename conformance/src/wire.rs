//! An HTTP/2 connection for gRPC that uses a client's certificate and sends its token.

use crate::tls::credentials::Credentials;
use hyper_util::rt::TokioIo;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint, Error, Uri};

/// The metadata key of the authentication token.
const TOKEN: &str = "token";

/// A connection that adds the client's token, if it has one, to each call.
#[derive(Clone)]
pub struct Wire {
    channel: Channel,
    credentials: Credentials,
}

impl Wire {
    /// Builds an `Endpoint` for `host:port`. The caller can configure it before connecting.
    ///
    /// # Panics
    /// When `endpoint` does not form a valid URL.
    #[must_use]
    pub fn address(endpoint: &str, credentials: &Credentials) -> Endpoint {
        Endpoint::from_shared(credentials.url(endpoint)).expect("host:port makes a URL")
    }

    /// Connects immediately.
    ///
    /// # Errors
    /// When the connection or the TLS handshake fails.
    pub async fn connect(address: &Endpoint, credentials: &Credentials) -> Result<Self, Error> {
        let channel = address.connect_with_connector(connector(credentials)).await;
        Ok(Self {
            channel: channel?,
            credentials: credentials.clone(),
        })
    }

    /// Connects on first use, and reconnects whenever the connection is lost.
    #[must_use]
    pub fn lazy(address: &Endpoint, credentials: &Credentials) -> Self {
        Self {
            channel: address.connect_with_connector_lazy(connector(credentials)),
            credentials: credentials.clone(),
        }
    }

    /// Returns a handle that shares this connection but sends a different token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self {
            channel: self.channel.clone(),
            credentials: self.credentials.with_token(token),
        }
    }
}

fn connector(
    credentials: &Credentials,
) -> impl Service<
    Uri,
    Response = TokioIo<crate::tls::credentials::Stream>,
    Error = std::io::Error,
    Future: Send,
> + Send
+ 'static {
    let credentials = credentials.clone();
    tower::service_fn(move |address: Uri| {
        let credentials = credentials.clone();
        async move {
            let endpoint = address.authority().map(ToString::to_string);
            let stream = credentials.dial(&endpoint.unwrap_or_default()).await?;
            Ok(TokioIo::new(stream))
        }
    })
}

impl Service<http::Request<Body>> for Wire {
    type Response = http::Response<Body>;
    type Error = Error;
    type Future = <Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Service::poll_ready(&mut self.channel, context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(token) = self.credentials.token() {
            request.headers_mut().insert(TOKEN, token.clone());
        }
        self.channel.call(request)
    }
}
