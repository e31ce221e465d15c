//! A survey asks all known processes for their status. It queries every address that the
//! `--sternpost-join` URLs resolve to. It also queries the URLs of recent callers, and the URLs
//! learned from earlier responses.

use crate::{
    original::is_same_process,
    scope::Scope,
    service::{JoinService, MESSAGE_BYTES_MAX, URLS_MAX},
    survey::{RESPONSE_TIMEOUT, Survey, Twin, with_tls},
};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use sternpost_config::Url;
use sternpost_proto::internal::{
    ExchangeRequest, ExchangeResponse, PeerStatus, join_client::JoinClient,
};
use sternpost_raft::peer::{Connection, Dial, GrpcTransport};
use sternpost_tls::{Resolver, TlsDialer};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Code, transport::Channel};

/// A connection is closed after this long without any sign of life.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// A URL, and one of the addresses that it resolves to.
type Target = (Url, SocketAddr);

/// Runs surveys, and keeps the connections open between rounds.
pub struct Surveyor {
    join: Vec<Url>,
    tls: Arc<TlsDialer>,
    resolver: Resolver,
    clients: Mutex<BTreeMap<Target, JoinClient<Channel>>>,
    /// The URLs learned from the last round's responses.
    learned: Mutex<BTreeSet<String>>,
    /// The next [`Survey::refusing`].
    refusing: Mutex<BTreeSet<String>>,
}

impl Surveyor {
    pub fn new(join: Vec<Url>, tls: Arc<TlsDialer>) -> Self {
        Self {
            join,
            tls,
            resolver: Resolver::default(),
            clients: Mutex::default(),
            learned: Mutex::default(),
            refusing: Mutex::default(),
        }
    }

    /// Asks all processes in parallel. `own` is `None` in the command line tool.
    pub async fn survey(&self, own: Option<&JoinService>) -> Survey {
        let request = ExchangeRequest {
            caller: own.map(JoinService::introduction),
        };
        let mut named = self.learned.lock().clone();
        named.extend(request.caller.iter().flat_map(urls_in));
        named.extend(own.into_iter().flat_map(JoinService::callers));
        if own.is_some_and(|it| !it.plaintext.ended.is_cancelled()) {
            named.extend(named.clone().iter().map(|url| with_tls(url)));
        }
        let named = named
            .iter()
            .filter_map(|url| Url::parse(url).ok())
            .take(URLS_MAX);
        let urls: BTreeSet<Url> = named.chain(self.join.clone()).collect();
        let results = join_all(urls.iter().map(|url| self.ask_all(url, &request))).await;
        let (mut survey, mut working) = (Survey::default(), BTreeSet::new());
        let join_scope = Scope::new(&self.join);
        let scope = own.map_or(&join_scope, |it| &it.scope);
        let mut responses = Vec::new();
        for (url, results) in urls.iter().zip(results) {
            for result in results {
                let admitted = result.and_then(|(address, response)| {
                    response.status.iter().try_for_each(|it| scope.check(it))?;
                    working.insert((url.clone(), address));
                    Ok(response)
                });
                match admitted {
                    Ok(response) => responses.push((url, response)),
                    Err(error) if self.join.contains(url) => {
                        survey.errors.push(format!("{url}: {error}"))
                    }
                    Err(_) => {}
                }
            }
        }
        record_all(&self.join, &mut survey, request.caller.as_ref(), responses);
        self.clients
            .lock()
            .retain(|target, _| working.contains(target));
        survey.refusing = std::mem::take(&mut self.refusing.lock());
        *self.learned.lock() = survey.statuses().flat_map(urls_in).collect();
        survey
    }

    /// A client for a URL that has answered in the last round.
    pub fn client(&self, url: &str) -> Option<JoinClient<Channel>> {
        let clients = self.clients.lock();
        let found = clients
            .iter()
            .find(|((known, _), _)| known.to_string() == url);
        found.map(|(_, client)| client.clone())
    }

    async fn ask_all(
        &self,
        url: &Url,
        request: &ExchangeRequest,
    ) -> Vec<Result<(SocketAddr, ExchangeResponse), String>> {
        let mut addresses = match self.resolver.latest(&url.authority, RESPONSE_TIMEOUT).await {
            Ok(addresses) => addresses,
            Err(error) => return vec![Err(error)],
        };
        addresses.truncate(URLS_MAX);
        let results = join_all(
            addresses
                .iter()
                .map(|address| self.ask(url, *address, request)),
        )
        .await;
        // A member that has both an IPv4 and an IPv6 address may listen on only one of them. If
        // only one address family answers, ignore the errors from the other.
        let families: Vec<bool> = results
            .iter()
            .flatten()
            .map(|(at, _)| at.is_ipv4())
            .collect();
        let counts = |at: &SocketAddr| families.is_empty() || families.contains(&at.is_ipv4());
        let results = addresses.iter().zip(results).filter(|(at, _)| counts(at));
        results.map(|(_, result)| result).collect()
    }

    async fn ask(
        &self,
        url: &Url,
        address: SocketAddr,
        request: &ExchangeRequest,
    ) -> Result<(SocketAddr, ExchangeResponse), String> {
        let connect = || {
            let dial = Arc::new(AddressDial {
                tls: self.tls.clone(),
                address,
            });
            let channel =
                GrpcTransport::new(dial, KEEPALIVE_TIMEOUT).connection(&[url.to_string()]);
            JoinClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
        };
        let mut client = self
            .clients
            .lock()
            .entry((url.clone(), address))
            .or_insert_with(connect)
            .clone();
        match timeout(RESPONSE_TIMEOUT, client.exchange(request.clone())).await {
            Ok(Ok(response)) => Ok((address, response.into_inner())),
            Ok(Err(status)) => {
                if matches!(
                    status.code(),
                    Code::FailedPrecondition | Code::Unimplemented
                ) {
                    self.refusing.lock().insert(url.to_string());
                }
                Err(format!("{address}: {}", cause(&status)))
            }
            Err(_) => Err(format!("{address}: no answer in time")),
        }
    }
}

/// The innermost error, such as a refused certificate.
pub fn cause(status: &tonic::Status) -> String {
    if status.code() == Code::Unimplemented {
        return "it runs without --sternpost-join".to_owned();
    }
    let causes = std::iter::successors(status.source(), |error| (*error).source());
    causes
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string)
}

fn urls_in(status: &PeerStatus) -> impl Iterator<Item = String> {
    listed_urls(status).chain(&status.peer_urls).cloned()
}

fn listed_urls(status: &PeerStatus) -> impl Iterator<Item = &String> {
    let members = status.members.iter();
    let nodes = members.filter_map(|member| member.node.as_ref());
    nodes.flat_map(|node| &node.peer_urls)
}

/// Whether a process has the URL in its member list, with or without TLS.
fn lists(status: &PeerStatus, url: &Url) -> bool {
    let url = with_tls(&url.to_string());
    listed_urls(status).any(|it| with_tls(it) == url)
}

/// Records the responses, except those from members of other clusters. A process without a
/// cluster goes by the members at the `--sternpost-join` addresses, if there are any.
fn record_all(
    join: &[Url],
    survey: &mut Survey,
    own: Option<&PeerStatus>,
    responses: Vec<(&Url, ExchangeResponse)>,
) {
    let cluster =
        |it: &ExchangeResponse| Some(it.status.as_ref()?.cluster_id).filter(|id| *id != 0);
    let joined = responses.iter().filter(|(url, _)| join.contains(url));
    let ours: Vec<u64> = match own.map_or(0, |it| it.cluster_id) {
        0 => joined.filter_map(|(_, it)| cluster(it)).collect(),
        id => vec![id],
    };
    for (url, response) in responses {
        let is_joined = join.contains(url);
        // A forced copy must neither remove this member, nor get its original's URL replaced.
        let is_unlisted = |own: &PeerStatus| own.cluster_id != 0 && !lists(own, url);
        if response.caller_is_removed && !is_joined && own.is_some_and(is_unlisted) {
            continue;
        }
        let is_ours = ours.is_empty() || cluster(&response).is_none_or(|id| ours.contains(&id));
        let is_twin = own
            .zip(response.status.as_ref())
            .is_some_and(|(own, other)| {
                own.member_id == other.member_id && !is_same_process(own, other)
            });
        if is_ours && is_twin {
            survey
                .twins
                .extend(response.status.map(|status| Twin { status, is_joined }));
        } else if is_ours {
            record(survey, url.to_string(), is_joined, response);
        } else if is_joined {
            survey.rivals.extend(response.status.map(|it| it.name));
        }
    }
    for answer in survey.answers.values_mut().filter(|_| own.is_some()) {
        answer.reached_at.take_if(|_| answer.status.is_isolated);
    }
}

fn record(survey: &mut Survey, url: String, is_joined: bool, response: ExchangeResponse) {
    let Some(status) = response.status else {
        return;
    };
    let known = survey.answers.get(&status.member_id).map(|it| &it.status);
    // A copy must neither hide its original, nor lend it an address.
    if let Some(known) = known.filter(|known| !is_same_process(known, &status)) {
        if status.is_isolated || !known.is_isolated {
            return;
        }
        survey.answers.remove(&status.member_id);
    }
    let answer = survey.answers.entry(status.member_id).or_default();
    answer.has_plaintext |= url.starts_with("http://");
    answer.has_tls |= status.peer_urls.iter().any(|it| with_tls(it) == url);
    if status.peer_urls.contains(&url) {
        answer.reached_at = Some(url);
    }
    answer.status = status;
    answer.is_joined |= is_joined;
    answer.lists_us |= response.caller_is_member;
    if response.caller_is_removed {
        answer.removed_us_in = Some(response.history.unwrap_or_default());
    }
}

/// Connects to one address. The certificate must be valid for the host name in the URL.
struct AddressDial {
    tls: Arc<TlsDialer>,
    address: SocketAddr,
}

impl Dial for AddressDial {
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        let address = self.address;
        let connecting = async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true).map(|()| stream)
        };
        Box::pin(async move {
            let connection: Box<dyn Connection> = match url.strip_prefix("https://") {
                Some(authority) => Box::new(self.tls.secure(connecting, authority).await?),
                None => Box::new(connecting.await?),
            };
            Ok(connection)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::internal::{ClusterMember, Node};

    #[test]
    fn a_remover_counts_only_at_a_join_address_or_a_listed_url() {
        let url = |host| Url::parse(&format!("http://{host}:2380")).unwrap();
        let status = |member_id| PeerStatus {
            member_id,
            cluster_id: 7,
            members: vec![ClusterMember {
                node: Some(Node {
                    peer_urls: vec![url("listed").to_string()],
                    ..Node::default()
                }),
                is_learner: false,
            }],
            ..PeerStatus::default()
        };
        for (host, count) in [("joined", 1), ("listed", 1), ("elsewhere", 0)] {
            let response = ExchangeResponse {
                status: Some(status(2)),
                caller_is_removed: true,
                ..ExchangeResponse::default()
            };
            let (mut survey, at) = (Survey::default(), url(host));
            record_all(
                &[url("joined")],
                &mut survey,
                Some(&status(1)),
                vec![(&at, response)],
            );
            assert_eq!(
                [survey.answers.len(), survey.removers().count()],
                [count; 2],
                "{host}"
            );
        }
    }
}
