//! Opens connections to client URLs, and fetches HTTP pages.

use futures_util::future::BoxFuture;
use http::{Request, Response, header::HOST};
use std::{io, time::Duration};
use sternpost_raft::peer::{Connection, Dial};
use sternpost_tls::{ClientFiles, HandshakeError, TlsDialer, fetch};
use tokio::{net::UnixStream, time::timeout};

/// etcd's metrics take less than 1 MiB.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Connects with the user's TLS options.
pub struct Dialer {
    grpc: TlsDialer,
    pages: TlsDialer,
    pub timeout: Duration,
}

impl Dialer {
    /// With a `server_name`, certificates must be valid for that name instead of the URL's host.
    pub fn new(
        files: &ClientFiles,
        server_name: Option<&str>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let tls = || {
            TlsDialer::of_client(files.clone()).map(|tls| match server_name {
                Some(name) => tls.for_name(name.to_owned()),
                None => tls,
            })
        };
        Ok(Self {
            grpc: tls()?,
            pages: tls()?.for_http1(),
            timeout,
        })
    }

    /// Fetches a page within `limit`.
    pub async fn get(
        &self,
        url: &str,
        path: &str,
        limit: Duration,
    ) -> io::Result<Response<String>> {
        let socket = self.connect(&self.pages, url).await?;
        let host = url.split_once("://").filter(|it| it.0.starts_with("http"));
        let host = host.map_or("localhost", |it| it.1.trim_end_matches('/'));
        let request = Request::get(path).header(HOST, host);
        timeout(limit, fetch(socket, request, PAGE_BYTES_MAX)).await?
    }

    /// Whether the server at an `http://` URL answers a TLS handshake. Sends no credentials.
    pub async fn speaks_tls(&self, url: &str) -> bool {
        let files = ClientFiles {
            skip_verify: true,
            ..ClientFiles::default()
        };
        let (Some(authority), Ok(tls)) = (url.strip_prefix("http://"), TlsDialer::of_client(files))
        else {
            return false;
        };
        match self.connect(&tls, &format!("https://{authority}")).await {
            Ok(_) => true,
            Err(error) => HandshakeError::find(&error).is_some_and(HandshakeError::is_alert),
        }
    }

    /// When the certificate at an `https://` URL expires, in seconds since 1970.
    pub async fn certificate_expires(&self, url: &str) -> Option<i64> {
        let authority = url.strip_prefix("https://")?.trim_end_matches('/');
        timeout(self.timeout, self.grpc.server_expires(authority))
            .await
            .ok()?
    }

    async fn connect(&self, tls: &TlsDialer, url: &str) -> io::Result<Box<dyn Connection>> {
        let connecting = async {
            let connection: Box<dyn Connection> = match url.split_once("://") {
                Some(("unix", path)) => Box::new(UnixStream::connect(path).await?),
                Some(("unixs", path)) => {
                    // As in etcdctl, the name of the file stands for the host.
                    let file = path.rsplit('/').next().unwrap_or(path);
                    Box::new(
                        tls.secure(UnixStream::connect(path.to_owned()), file)
                            .await?,
                    )
                }
                _ => Box::new(tls.dial(url).await?),
            };
            io::Result::Ok(connection)
        };
        timeout(self.timeout, connecting).await?
    }
}

impl Dial for Dialer {
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(self.connect(&self.grpc, url))
    }
}
