//! Sends requests to one URL, with a login if the server asks for one.

use super::{
    cause::{self, RemoteError},
    cluster::RemoteCluster,
};
use std::{
    any::type_name,
    cell::{Cell, RefCell},
    error::Error as _,
    time::Duration,
};
use sternpost_migrate::{Login, needs_login};
use sternpost_proto::etcdserverpb::{AuthenticateRequest, auth_client::AuthClient};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Response, Status, metadata::AsciiMetadataValue, transport::Channel};

/// How long a request is repeated while the server is unavailable: enough for an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const ON_LEARNER: &str = "not supported for learner";

/// The client of one URL.
pub struct Endpoint<'a> {
    pub(super) cluster: &'a RemoteCluster,
    pub(super) url: &'a str,
    channel: Channel,
    token: RefCell<Option<String>>,
    is_new: Cell<bool>,
}

impl<'a> Endpoint<'a> {
    /// Must be called in the runtime that sends the requests.
    pub fn new(cluster: &'a RemoteCluster, url: &'a str) -> Self {
        Self {
            cluster,
            url,
            channel: cluster.transport.connection(&[url.to_owned()]),
            token: RefCell::new(cluster.token.clone()),
            is_new: Cell::new(true),
        }
    }

    /// The URL of the member.
    pub fn url(&self) -> &'a str {
        self.url
    }

    /// Sends a request. If it lacks a valid token, logs in and sends it once more.
    pub(super) async fn call<Q: Clone, A>(
        &self,
        limit: Duration,
        message: Q,
        method: impl AsyncFn(Channel, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, RemoteError> {
        let had_token = self.token.borrow().is_some();
        let mut answer = match self.log_in_first().await {
            Ok(()) => self.send(limit, &message, &method).await,
            Err(status) => Err(status),
        };
        let is_token_new = !had_token && self.token.borrow().is_some();
        let is_denied = |status| matches!(cause::of_response(status), RemoteError::Denied(_));
        if let (Err(status), Some(login)) = (&answer, &self.cluster.login)
            && (needs_login(status) || !is_token_new && is_denied(status))
        {
            let token = self.log_in(login).await?;
            self.token.replace(Some(token));
            answer = self.send(limit, &message, &method).await;
        }
        match answer {
            Ok(answer) => Ok(answer),
            // Only errors of the connection have a source.
            Err(status) if status.source().is_some() => {
                Err(self.explain(&cause::innermost(&status)).await)
            }
            Err(status) if status.code() == Code::DeadlineExceeded => {
                match self.explain("").await {
                    RemoteError::Failed(_) => Err(cause::of_response(&status)),
                    unreachable => Err(unreachable),
                }
            }
            Err(status) => Err(cause::of_response(&status)),
        }
    }

    /// Logs in before the first request, which would otherwise be a failure in the audit log. Fails
    /// only without a connection: the request may need no login.
    async fn log_in_first(&self) -> Result<(), Status> {
        if let (Some(login), None) = (&self.cluster.login, &self.cluster.token)
            && self.is_new.replace(false)
        {
            match self.authenticate(login).await {
                Ok(token) => drop(self.token.replace(Some(token))),
                Err(status) if status.source().is_some() => return Err(status),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Whether the server says that authentication is off. etcd 3.4 lacks AuthStatus, so this tries
    /// a login without a name.
    pub async fn is_auth_disabled(&self) -> bool {
        let (name, password) = Default::default();
        let answer = self.authenticate(&Login { name, password }).await;
        answer.is_err_and(|it| it.message() == "etcdserver: authentication is not enabled")
    }

    pub(super) async fn explain(&self, seen: &str) -> RemoteError {
        cause::of_connection(&self.cluster.dialer, self.url, seen).await
    }

    /// Gets a token. A learner issues no tokens, but accepts those of the other members.
    async fn log_in(&self, login: &Login) -> Result<String, RemoteError> {
        let status = match self.authenticate(login).await {
            Ok(token) => return Ok(token),
            Err(status) => status,
        };
        if !status.message().contains(ON_LEARNER) {
            return Err(match cause::of_response(&status) {
                RemoteError::Failed(why) if status.code() == Code::Unavailable => {
                    RemoteError::Failed(format!("a login with a password needs a quorum ({why})"))
                }
                other => other,
            });
        }
        for url in self.cluster.urls.iter().filter(|url| *url != self.url) {
            if let Ok(token) = Endpoint::new(self.cluster, url).authenticate(login).await {
                return Ok(token);
            }
        }
        Err(RemoteError::Failed(
            "a learner accepts no logins: --endpoints must include a voter that has a quorum"
                .to_owned(),
        ))
    }

    async fn authenticate(&self, login: &Login) -> Result<String, Status> {
        let Login { name, password } = login.clone();
        let method = async |channel: Channel, mut request: Request<AuthenticateRequest>| {
            // With this header, a member without a leader refuses at once.
            request
                .metadata_mut()
                .insert("hasleader", AsciiMetadataValue::from_static("true"));
            AuthClient::new(channel).authenticate(request).await
        };
        self.token.replace(None);
        let request = AuthenticateRequest { name, password };
        Ok(self
            .send(self.cluster.command_timeout, &request, &method)
            .await?
            .token)
    }

    async fn send<Q: Clone, A>(
        &self,
        limit: Duration,
        message: &Q,
        method: &impl AsyncFn(Channel, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Status> {
        let until = Instant::now() + RETRY_TIMEOUT;
        loop {
            let mut request = Request::new(message.clone());
            if let Some(token) = self.token.borrow().as_deref() {
                let token = token.trim().parse::<AsciiMetadataValue>();
                let token = token.map_err(|_| Status::unauthenticated("invalid auth token"))?;
                request.metadata_mut().insert("token", token);
            }
            let answer = timeout(limit, method(self.channel.clone(), request)).await;
            let late = |_| {
                Status::deadline_exceeded(format!(
                    "no answer within {limit:?}: raise --command-timeout"
                ))
            };
            let answer = answer.map_err(late).flatten();
            let code = answer.as_ref().map_or_else(Status::code, |_| Code::Ok);
            if self.cluster.debug {
                eprintln!("{}: {}: {code:?}", self.url, type_name::<Q>());
            }
            if code != Code::Unavailable || Instant::now() >= until {
                return answer.map(Response::into_inner);
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
