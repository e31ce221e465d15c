//! Client credentials, and connections that use them. Credentials consist of trusted authorities, a
//! client certificate and an authentication token. The default credentials have none of these and
//! connect without TLS.

use super::authority::Issued;
use super::careless::AcceptAnyServer;
use super::secrets;
use crate::http::{self, HttpResponse};
use rustls::client::WantsClientCert;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ClientConnection, ConfigBuilder, RootCertStore, StreamOwned, WantsVerifier,
};
use std::io::{self, Read, Write};
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::HeaderValue;

/// A bidirectional asynchronous stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A bidirectional blocking stream.
pub trait ReadWrite: Read + Write {}
impl<T: Read + Write> ReadWrite for T {}

/// A connection with or without TLS.
pub type Stream = Box<dyn Duplex>;

/// The credentials of a client. Clones share the token: if one clone sets it later, all clones use
/// it.
#[derive(Clone, Default)]
pub struct Credentials {
    secured: Option<Secured>,
    token: Arc<OnceLock<HeaderValue>>,
}

/// TLS settings for gRPC (`grpc`) and HTTP/1.1 (`http1`), which differ in the ALPN protocol.
#[derive(Clone)]
struct Secured {
    grpc: Arc<ClientConfig>,
    http1: Arc<ClientConfig>,
}

impl Credentials {
    /// Creates TLS credentials that trust the authorities in `trusted` (PEM). The client presents
    /// the certificate `own`, if one is given.
    ///
    /// # Panics
    /// When a certificate or key is invalid.
    #[must_use]
    pub fn secured(trusted: &[&str], own: Option<&Issued>) -> Self {
        let mut roots = RootCertStore::empty();
        for authority in trusted {
            roots
                .add(certificate(authority))
                .expect("an authority can be trusted");
        }
        let config = builder().with_root_certificates(roots);
        Self::with(config, own)
    }

    /// Accepts every server certificate.
    ///
    /// # Panics
    /// As [`Self::secured`].
    #[must_use]
    pub fn accept_any_server(own: Option<&Issued>) -> Self {
        let config = builder().dangerous();
        let config = config.with_custom_certificate_verifier(Arc::new(AcceptAnyServer));
        Self::with(config, own)
    }

    /// Accepts every server certificate. `client_key` holds the client's certificate chain and
    /// private key. The client uses them even if the key doesn't match the chain.
    #[must_use]
    pub fn with_any_chain(client_key: CertifiedKey) -> Self {
        let config = builder().dangerous();
        let config = config.with_custom_certificate_verifier(Arc::new(AcceptAnyServer));
        Self::of(config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_key))))
    }

    fn with(config: ConfigBuilder<ClientConfig, WantsClientCert>, own: Option<&Issued>) -> Self {
        Self::of(match own {
            Some(own) => {
                let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes());
                let key = key.expect("a key is PEM");
                let config = config.with_client_auth_cert(vec![certificate(&own.certificate)], key);
                config.expect("the key matches the certificate")
            }
            None => config.with_no_client_auth(),
        })
    }

    fn of(mut grpc: ClientConfig) -> Self {
        let mut http1 = grpc.clone();
        grpc.alpn_protocols = vec![b"h2".to_vec()];
        http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self {
            secured: Some(Secured {
                grpc: Arc::new(grpc),
                http1: Arc::new(http1),
            }),
            token: Arc::default(),
        }
    }

    /// Returns the same credentials with another token.
    ///
    /// # Panics
    /// When the token is not ASCII.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        let other = self.without_token();
        other.log_in(token);
        other
    }

    /// Returns the same credentials without a token.
    #[must_use]
    pub fn without_token(&self) -> Self {
        Self {
            secured: self.secured.clone(),
            token: Arc::default(),
        }
    }

    /// Sets the token for all clients that share these credentials.
    ///
    /// # Panics
    /// When a token is already set, or the token is not ASCII.
    pub fn log_in(&self, token: &str) {
        secrets::note(token);
        let token = HeaderValue::from_str(token).expect("tokens are ASCII");
        self.token.set(token).expect("the token is set only once");
    }

    /// The authentication token, if there is one.
    #[must_use]
    pub fn token(&self) -> Option<&HeaderValue> {
        self.token.get()
    }

    /// The URL of `host:port`, with the scheme that matches the TLS settings.
    #[must_use]
    pub fn url(&self, endpoint: &str) -> String {
        let scheme = match self.secured {
            Some(_) => "https",
            None => "http",
        };
        format!("{scheme}://{endpoint}")
    }

    /// Opens a connection for HTTP/2.
    ///
    /// # Errors
    /// When the connection or the TLS handshake fails.
    pub async fn dial(&self, endpoint: &str) -> io::Result<Stream> {
        let stream = TcpStream::connect(endpoint).await?;
        stream.set_nodelay(true)?;
        let Some(secured) = &self.secured else {
            return Ok(Box::new(stream));
        };
        let connector = TlsConnector::from(Arc::clone(&secured.grpc));
        let stream = connector.connect(host(endpoint)?, stream).await?;
        Ok(Box::new(stream))
    }

    /// Sends a GET request to `host:port`.
    ///
    /// # Errors
    /// When the connection fails, or the response is not HTTP.
    pub fn get(&self, endpoint: &str, path: &str) -> io::Result<HttpResponse> {
        self.request(endpoint, "GET", path, "")
    }

    /// Sends a request with any method and a body.
    ///
    /// # Errors
    /// When the connection fails, or the response is not HTTP.
    pub fn request(
        &self,
        endpoint: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> io::Result<HttpResponse> {
        let token = self.token().and_then(|token| token.to_str().ok());
        let headers = token.map(|token| ("Authorization", token));
        let request = http::Request {
            host: endpoint,
            method,
            path,
            headers: headers.as_slice(),
            body,
        };
        request.send(self.open(endpoint)?)
    }

    /// Opens a connection for HTTP/1.1, with timeouts.
    ///
    /// # Errors
    /// When the connection fails. An error in the TLS handshake is returned later, by the first
    /// read or write.
    pub fn open(&self, endpoint: &str) -> io::Result<Box<dyn ReadWrite>> {
        let stream = http::connect(endpoint)?;
        let Some(secured) = &self.secured else {
            return Ok(Box::new(stream));
        };
        let connection = ClientConnection::new(Arc::clone(&secured.http1), host(endpoint)?);
        let connection = connection.map_err(io::Error::other)?;
        Ok(Box::new(StreamOwned::new(connection, stream)))
    }
}

/// Parses a certificate chain and a key (PEM), which need not match.
///
/// # Panics
/// When the input is not valid PEM.
#[must_use]
pub fn certified(chain: &str, key: &str) -> CertifiedKey {
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key is PEM");
    let key = aws_lc_rs::sign::any_supported_type(&key).expect("a key can sign");
    CertifiedKey::new(chain.expect("a certificate is PEM"), key)
}

/// Settings for TLS 1.2 and 1.3.
fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions();
    config.expect("the provider supports TLS 1.2 and 1.3")
}

/// The name that the server's certificate must contain.
fn host(endpoint: &str) -> io::Result<ServerName<'static>> {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    let host = host.trim_matches(['[', ']']).to_owned();
    ServerName::try_from(host).map_err(io::Error::other)
}

fn certificate(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate is PEM")
}
