use super::*;
use crate::peer::{Connection, Dialled, GrpcTransport, PeerError, Presence, Transport as _};
use futures_util::{StreamExt as _, stream::BoxStream};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{collections::BTreeMap, convert::Infallible, io};
use sternpost_proto::internal as pb;
use tonic::server::Grpc;

const SECOND: Duration = Duration::from_secs(1);
const MEMBER: u64 = 2;
/// The port of a server that has removed the caller, and so only identifies itself.
const FORCED: u16 = 9;

/// Hosts by their port, each with its member's ID and its delay. A URL is a port, or a name that
/// never resolves. A missing host is silent.
#[derive(Clone, Default)]
struct Hosts {
    running: Arc<Mutex<BTreeMap<u16, (u64, Duration)>>>,
    dials: Arc<Mutex<usize>>,
    /// Whether the member on port 1 makes callbacks.
    calls_back: Arc<Mutex<bool>>,
    dial_error: Arc<Mutex<Option<io::ErrorKind>>>,
    /// The number of the receipt for the beat of each number, if it gets one. Without this function,
    /// each call for receipts fails at once.
    receipts: Arc<Mutex<Option<Numbering>>>,
}

type Numbering = fn(u64) -> Option<u64>;

impl Hosts {
    fn with(running: &[(u16, (u64, Duration))]) -> (Self, GrpcTransport) {
        let hosts = Self::default();
        hosts.running.lock().extend(running.iter().copied());
        (hosts.clone(), GrpcTransport::new(Arc::new(hosts), SECOND))
    }

    /// Answers with the port in place of a term.
    async fn members(self, port: u16) -> Result<tonic::Response<pb::MembersResponse>, Status> {
        let Some((id, delay)) = self.running.lock().get(&port).copied() else {
            return std::future::pending().await;
        };
        sleep(delay).await;
        let answer = pb::MembersResponse {
            term: port.into(),
            ..Default::default()
        };
        let refusal = || Status::failed_precondition("another member");
        (id == MEMBER).then(|| answer.into()).ok_or_else(refusal)
    }

    fn receipts(
        &self,
        beats: tonic::Streaming<pb::Beat>,
    ) -> Result<tonic::Response<BoxStream<'static, Result<pb::Receipt, Status>>>, Status> {
        let numbering = self.receipts.lock().ok_or(Status::cancelled(""))?;
        let receipts = beats.filter_map(move |beat| async move {
            let (number, callback) = (numbering(beat.ok()?.number)?, None);
            Some(Ok(pb::Receipt { number, callback }))
        });
        Ok(tonic::Response::new(receipts.boxed()))
    }
}

impl Dial for Hosts {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        unreachable!("connections to members use `dial_at`")
    }

    fn addresses(&self, url: &str) -> Vec<SocketAddr> {
        url.parse().map(address).into_iter().collect()
    }

    fn called_back<'a>(&'a self, url: &'a str, _: u64) -> BoxFuture<'a, io::Result<Dialled>> {
        if !*self.calls_back.lock() {
            return Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())));
        }
        let firewall = self.dial_error.lock().take();
        let connected = self.dial_at(url, Some(address(1)));
        *self.dial_error.lock() = firewall;
        connected
    }

    fn dial_at<'a>(
        &'a self,
        _: &'a str,
        at: Option<SocketAddr>,
    ) -> BoxFuture<'a, io::Result<Dialled>> {
        *self.dials.lock() += 1;
        if let Some(kind) = *self.dial_error.lock() {
            return Box::pin(std::future::ready(Err(kind.into())));
        }
        let Some(port) = at.map(|it| it.port()) else {
            return Box::pin(std::future::pending());
        };
        let (hosts, is_identified) = (self.clone(), Arc::new(Mutex::new(false)));
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (hosts, is_identified) = (hosts.clone(), is_identified.clone());
            async move {
                if request.uri().path().ends_with("/Receipts") {
                    // Without a first receipt, the headers of the response are lost too.
                    if hosts.receipts.lock().is_some_and(|it| it(0).is_none()) {
                        std::future::pending::<()>().await;
                    }
                    let receipts =
                        |it: tonic::Request<_>| std::future::ready(hosts.receipts(it.into_inner()));
                    let mut grpc = Grpc::new(tonic_prost::ProstCodec::default());
                    return Ok(grpc.streaming(tower::service_fn(receipts), request).await);
                }
                if port == FORCED && std::mem::replace(&mut *is_identified.lock(), true) {
                    return Ok(Status::from(PeerError::Removed).into_http());
                }
                let members =
                    move |_: tonic::Request<pb::MembersRequest>| hosts.clone().members(port);
                let mut grpc = Grpc::new(tonic_prost::ProstCodec::default());
                Ok::<_, Infallible>(grpc.unary(tower::service_fn(members), request).await)
            }
        });
        let (near, far) = tokio::io::duplex(1 << 16);
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(far), service));
        Box::pin(async move { Ok((Box::new(near) as Box<dyn Connection>, at)) })
    }
}

fn address(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn caller() -> Caller {
    Caller::new(7, 1, MEMBER)
}

/// The port that answers a call on a new channel.
async fn call(
    transport: &GrpcTransport,
    urls: &[&str],
    purpose: Purpose,
) -> Result<u64, PeerError> {
    let urls = urls.iter().map(|url| (*url).to_owned()).collect();
    let caller = caller();
    let channel = transport.channel(Route {
        caller,
        urls,
        purpose,
    });
    Ok(channel.members(pb::MembersRequest::default()).await?.term)
}

/// A member on port 1, with standing connections.
async fn standing() -> (Hosts, GrpcTransport) {
    let (hosts, transport) = Hosts::with(&[(1, (MEMBER, Duration::ZERO))]);
    tokio::spawn(transport.keep(caller(), &["1".into()]));
    transport.note_addresses(caller(), vec![address(1)]);
    sleep(SECOND).await;
    (hosts, transport)
}

#[tokio::test(start_paused = true)]
async fn a_distant_member_is_found_behind_silent_and_wrong_servers() {
    let (_, transport) = Hosts::with(&[(1, (9, Duration::ZERO)), (3, (MEMBER, 3 * SECOND))]);
    let reached = call(&transport, &["1", "2", "name", "3"], Purpose::Control);
    assert_eq!(reached.await, Ok(3));
    let refused = call(&transport, &["1"], Purpose::Control).await;
    assert_eq!(refused, Err(PeerError::Refused("another member".into())));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_dials_nothing_even_after_a_slow_spell() {
    let (hosts, transport) = standing().await;
    let dials = *hosts.dials.lock();
    hosts.running.lock().insert(1, (MEMBER, 4 * SECOND));
    for purpose in [Purpose::Control, Purpose::Replication, Purpose::Proposals] {
        assert_eq!(call(&transport, &["1"], purpose).await, Ok(1));
    }
    assert_eq!(*hosts.dials.lock(), dials);
}

#[tokio::test(start_paused = true)]
async fn the_last_address_is_used_until_a_new_url_answers() {
    let (hosts, transport) = standing().await;
    transport.note_addresses(caller(), Vec::new());
    assert_eq!(call(&transport, &["2"], Purpose::Snapshot).await, Ok(1));
    hosts.running.lock().insert(2, (MEMBER, Duration::ZERO));
    assert_eq!(call(&transport, &["2"], Purpose::Snapshot).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn calls_to_a_vanished_host_end_and_the_member_is_reached_where_it_calls_from() {
    for (calls_at_once, limit) in [(true, 2 * SECOND), (false, 6 * SECOND)] {
        let (hosts, transport) = standing().await;
        *hosts.running.lock() = [(2, (MEMBER, Duration::ZERO))].into();
        if calls_at_once {
            transport.note_addresses(caller(), vec![address(2)]);
        }
        let lost = tokio::time::timeout(limit, call(&transport, &["1"], Purpose::Replication));
        lost.await.unwrap().unwrap_err();
        transport.note_addresses(caller(), vec![address(2)]);
        assert_eq!(call(&transport, &["1"], Purpose::Replication).await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_closed_only_if_its_receipts_stop_or_have_a_gap() {
    let table: [(Option<Numbering>, Option<u64>); 5] = [
        (None, None),
        (Some(|_| None), Some(5)),
        (Some(Some), None),
        (Some(|beat| (beat < 3).then_some(beat)), Some(8)),
        (Some(|beat| (beat != 3).then_some(beat)), Some(4)),
    ];
    for (receipts, closed_after_secs) in table {
        let (hosts, transport) = Hosts::with(&[(1, (MEMBER, Duration::ZERO))]);
        *hosts.receipts.lock() = receipts;
        let (connection, begun) = (
            transport.member_connection(Route {
                caller: caller(),
                urls: vec!["1".into()],
                purpose: Purpose::Replication,
            }),
            Instant::now(),
        );
        connection.0.connect().await.unwrap();
        hosts.running.lock().insert(1, (MEMBER, 100 * SECOND));
        let answer = call(&transport, &["1"], Purpose::Replication).await;
        assert_eq!(
            answer.err().map(|_| begun.elapsed().as_secs()),
            closed_after_secs
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_closed_port_or_another_server_shows_that_a_member_is_gone() {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, InvalidData, TimedOut, UnexpectedEof};
    let (hosts, transport) = standing().await;
    let started_unix_nanos = 0;
    assert_eq!(
        transport.probe(caller()).await,
        Presence::Answers { started_unix_nanos }
    );
    *hosts.dial_error.lock() = Some(ConnectionRefused);
    assert_ne!(
        transport.probe(caller()).await,
        Presence::Closed,
        "a connection is open"
    );
    *hosts.dial_error.lock() = None;
    hosts.running.lock().insert(1, (MEMBER + 1, Duration::ZERO));
    assert_eq!(transport.probe(caller()).await, Presence::Closed);
    for kind in [
        ConnectionRefused,
        UnexpectedEof,
        TimedOut,
        HostUnreachable,
        InvalidData,
    ] {
        *hosts.dial_error.lock() = Some(kind);
        let is_closed = transport.probe(caller()).await == Presence::Closed;
        assert_eq!(
            is_closed,
            [ConnectionRefused, UnexpectedEof].contains(&kind)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_port_is_no_evidence_while_a_firewall_makes_callbacks_necessary() {
    for (is_opened, expected) in [(false, Presence::Unknown), (true, Presence::Closed)] {
        let (hosts, transport) = standing().await;
        *hosts.dial_error.lock() = Some(io::ErrorKind::ConnectionRefused);
        *hosts.calls_back.lock() = true;
        assert_eq!(call(&transport, &["1"], Purpose::Snapshot).await, Ok(1));
        hosts.dial_error.lock().take_if(|_| is_opened);
        sleep(2 * REDIAL_AFTER_CALLBACK).await;
        *hosts.dial_error.lock() = Some(io::ErrorKind::ConnectionRefused);
        hosts.running.lock().insert(1, (MEMBER + 1, Duration::ZERO));
        assert_eq!(transport.probe(caller()).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_callback_is_asked_for_at_once_if_all_attempts_have_failed() {
    let patience = crate::types::Timing::new(SECOND).callback();
    let refused = Some(io::ErrorKind::ConnectionRefused);
    // Without an error, the attempt to reach a name hangs.
    for (dial_error, expected) in [
        (refused, Duration::ZERO..REDIAL_INTERVAL),
        (None, patience..SECOND),
    ] {
        let (hosts, transport) = Hosts::with(&[(1, (MEMBER, Duration::ZERO))]);
        *hosts.dial_error.lock() = dial_error;
        *hosts.calls_back.lock() = true;
        let begun = Instant::now();
        assert_eq!(call(&transport, &["name"], Purpose::Snapshot).await, Ok(1));
        let took = begun.elapsed();
        assert!(expected.contains(&took), "{dial_error:?}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_counts_only_at_a_listed_url() {
    let (hosts, transport) = Hosts::with(&[(FORCED, (MEMBER, Duration::ZERO))]);
    let _kept = transport.member_connection(Route {
        caller: caller(),
        urls: vec!["1".into()],
        purpose: Purpose::Control,
    });
    transport.note_addresses(caller(), vec![address(FORCED)]);
    let announced = call(&transport, &["1"], Purpose::Control).await;
    assert!(
        matches!(announced, Err(PeerError::Unreachable(_))),
        "{announced:?}"
    );
    // The copy doesn't hide the member, even if that answers more slowly.
    hosts.running.lock().insert(1, (MEMBER, SECOND));
    sleep(SECOND).await;
    assert_eq!(call(&transport, &["1"], Purpose::Control).await, Ok(1));
    let listed = call(&transport, &["9"], Purpose::Duties).await;
    assert_eq!(listed, Err(PeerError::Removed));
}
