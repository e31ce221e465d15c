//! Serves `/console/`: static files, and a second JSON gateway with only the console's methods.
//!
//! Unlike `/v3/`, this gateway authenticates users by client certificate. Browsers also attach the
//! certificate to cross-site requests, so each call must carry a header that other sites can't set.
//! This prevents cross-site request forgery.

use super::{errors, translator::Translator};
use crate::{
    actor::Connection,
    http::{OriginPolicy, reply},
    rpc::RpcServer,
    services::Services,
};
use axum::body::Body;
use http::{HeaderValue, Request, Response, StatusCode};
use std::sync::Arc;
use sternpost_config::ConsoleMode;
use sternpost_inspect::console;
use tonic::Status;

/// The console of a member.
pub struct Console {
    translator: Translator,
    hosts: OriginPolicy,
    /// Whether calls need a client certificate. That includes client URLs without TLS.
    needs_certificate: bool,
}

impl Console {
    /// `None` if the console is off.
    pub fn new(calls: &Arc<RpcServer>, services: &Services) -> Option<Arc<Self>> {
        let config = &services.member.config;
        (config.sternpost_console != ConsoleMode::Off).then(|| {
            let routes = console::routes(config.sternpost_console);
            let mut translator = Translator::new(calls.clone(), services, &routes);
            translator.ignores_certificates = false;
            let needs_certificate =
                config.client_cert_auth || !config.trusted_ca_file.as_os_str().is_empty();
            Arc::new(Self {
                translator,
                hosts: OriginPolicy::new(config),
                needs_certificate,
            })
        })
    }

    /// Answers a request whose path begins with `/console`.
    pub async fn answer(&self, request: Request<Body>, connection: &Connection) -> Response<Body> {
        if let Err(why) = self.hosts.check(&request, connection.is_encrypted) {
            return reply::text(StatusCode::MISDIRECTED_REQUEST, why);
        }
        let Some(name) = request.uri().path().strip_prefix("/console/") else {
            // The target is relative, so that it stays below the path of a reverse proxy.
            return match request.uri().path() {
                "/console" => reply::redirect(request.method(), "console/"),
                _ => reply::not_found(),
            };
        };
        let deny = |why| errors::page(&Status::permission_denied(why));
        let mut response = if let Some((kind, content)) = console::file(name) {
            reply::with_type(StatusCode::OK, HeaderValue::from_static(kind), content)
        } else if !request.headers().contains_key("sternpost-console") {
            deny("the header Sternpost-Console is missing")
        } else if self.needs_certificate && connection.certificate.is_none() {
            deny("this server requires a client certificate: open the console at an https URL")
        } else {
            self.translator.answer(request, connection).await
        };
        for (name, value) in console::HEADERS {
            response
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }
        response
    }
}
