//! Binds the listeners, and builds the service for each kind of listener.

use super::report;
use crate::{
    api,
    audit::Audit,
    gateway::{Console, Gateway},
    http::{OriginPolicy, Pages},
    listener_service::ListenerService,
    peer::{EtcdHost, PeerServices},
    rpc::{RpcServer, SlowCallLog},
    services::Services,
    transport::{Listener, Transport},
};
use std::sync::Arc;
use sternpost_autojoin::Supervisor;
use sternpost_config::{Config, Url};
use sternpost_tls::{Tls, TlsAcceptor};

/// All listeners. They are bound before any data is touched.
pub struct Sockets {
    pub peer: Vec<Listener>,
    pub client: Vec<Listener>,
    pub client_http: Vec<Listener>,
    pub metrics: Vec<Listener>,
}

impl Sockets {
    pub fn bind(config: &Config, tls: &Tls) -> anyhow::Result<Self> {
        let each = |urls: &[Url], tls: &Option<Arc<TlsAcceptor>>| {
            urls.iter()
                .map(|url| Listener::bind(url, config, tls.as_ref()))
                .collect::<Result<Vec<_>, _>>()
        };
        report::listening("peer", &config.listen_peer_urls);
        let peer = each(&config.listen_peer_urls, &tls.members)?;
        report::listening("client", &config.listen_client_urls);
        let clients = tls.clients.as_ref();
        Ok(Self {
            peer,
            client: shared(&config.listen_client_urls, config, clients)?,
            client_http: shared(&config.listen_client_http_urls, config, clients)?,
            metrics: each(&config.listen_metrics_urls, &tls.metrics)?,
        })
    }
}

/// Binds the client listeners. As in etcd, `http://` and `https://` URLs can share an address.
fn shared(
    urls: &[Url],
    config: &Config,
    tls: Option<&Arc<TlsAcceptor>>,
) -> anyhow::Result<Vec<Listener>> {
    let mut all: Vec<Listener> = Vec::new();
    for url in urls {
        match all.iter_mut().find(|known| known.url.has_same_address(url)) {
            Some(known) => known.add_scheme(url, tls),
            None => all.push(Listener::bind(url, config, tls)?),
        }
    }
    Ok(all)
}

/// The services of each kind of listener.
pub struct ListenerServices {
    pub peer: ListenerService,
    pub client: ListenerService,
    pub client_http: ListenerService,
    pub metrics: ListenerService,
}

impl ListenerServices {
    pub fn new(
        services: &Arc<Services>,
        transport: &Transport,
        audit: Option<Arc<Audit>>,
        supervisor: Option<&Supervisor>,
    ) -> Self {
        let member = &services.member;
        let config = &member.config;
        let calls = Arc::new(RpcServer {
            router: api::router(services),
            metrics: member.metrics.clone(),
            receive_max: config.grpc_receive_max(),
            member: member.clone(),
            slow: SlowCallLog {
                call: config.warning_unary_request_duration,
                read: config.warning_apply_duration,
            },
            audit,
            stopping: transport.stopping().clone(),
        });
        let gateway = || Arc::new(Gateway::new(calls.clone(), services));
        let gateway = config.enable_grpc_gateway.then(gateway);
        let console = Console::new(&calls, services);
        let pages = || {
            let pages = Pages::client(services, OriginPolicy::new(config));
            pages
                .with_gateway(gateway.clone())
                .with_console(console.clone())
        };
        // If `--listen-client-http-urls` is set, the URLs of `--listen-client-urls` serve gRPC
        // only.
        let split = !config.listen_client_http_urls.is_empty();
        let host = Arc::new(EtcdHost(services.clone()));
        Self {
            peer: ListenerService::peer(
                PeerServices::new(services, supervisor),
                Pages::peer(services, member.mixed().map(|mixed| mixed.routes(host))),
            ),
            client: ListenerService::new(Some(calls.clone()), (!split).then(pages)),
            client_http: ListenerService::new(None, Some(pages())),
            metrics: ListenerService::new(None, Some(Pages::metrics(services))),
        }
    }
}
