//! The client side of the simulated network. Members use it as their transport.

use super::{Body, Content, Method, Net, Packet, Reading};
use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use prost::Message;
use std::sync::{Arc, Weak};
use sternpost_proto::internal as pb;
use sternpost_raft::peer::{
    Call, Caller, Guard, Incoming, PeerChannel, PeerError, Presence, Route, Transport,
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::AbortHandle,
};

/// The maximum number of messages in flight on one stream.
const WINDOW: usize = 32;

/// The transport of one member, valid until that member restarts.
pub struct Wire {
    pub net: Net,
    pub incarnation: u64,
    pub guard: Mutex<Weak<Guard>>,
}

impl Wire {
    fn open(&self, caller: Caller) -> Channel {
        Channel {
            net: self.net.clone(),
            incarnation: self.incarnation,
            caller,
            guard: self.guard.lock().clone(),
        }
    }
}

impl Transport for Wire {
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel> {
        Arc::new(self.open(route.caller))
    }

    fn probe(&self, caller: Caller) -> BoxFuture<'static, Presence> {
        let channel = self.open(caller);
        let is_closed = self.net.with(|inner| {
            inner.is_rejected((caller.to, caller.from))
                || !inner.hosts.contains_key(&caller.to)
                    && !inner.is_blocked((caller.from, caller.to))
        });
        Box::pin(async move {
            if is_closed {
                return Presence::Closed;
            }
            let answer = channel.members(pb::MembersRequest::default()).await;
            answer.map_or(Presence::Closed, |it| Presence::Answers {
                started_unix_nanos: it.started_unix_nanos,
            })
        })
    }

    fn set_guard(&self, guard: Weak<Guard>) {
        *self.guard.lock() = guard;
    }
}

struct Channel {
    net: Net,
    incarnation: u64,
    caller: Caller,
    guard: Weak<Guard>,
}

/// Cancels the call when it is dropped.
struct CallGuard {
    net: Net,
    caller: Caller,
    incarnation: u64,
    call: u64,
    pump: Option<AbortHandle>,
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        if let Some(pump) = &self.pump {
            pump.abort();
        }
        let dropped = self.net.with(|inner| {
            let waiting = inner.waiting.remove(&self.call);
            let reading = inner.reading.remove(&self.call);
            let lives = inner.lives.get(&self.caller.from) == Some(&self.incarnation);
            if self.pump.is_some() && lives {
                inner.push(Packet {
                    caller: self.caller,
                    call: self.call,
                    content: Content::Cancel,
                });
            }
            (waiting, reading)
        });
        drop(dropped);
    }
}

fn gone<T>(_: T) -> PeerError {
    PeerError::Broken("the network is gone".into())
}

fn decode<B: Message + Default>(bytes: Bytes) -> Result<B, PeerError> {
    B::decode(bytes).map_err(|error| PeerError::Broken(error.to_string()))
}

impl Channel {
    fn history(&self) -> pb::History {
        self.guard
            .upgrade()
            .map(|it| it.history())
            .unwrap_or_default()
    }

    fn unary<A: Message, B: Message + Default>(&self, method: Method, request: &A) -> Call<'_, B> {
        let (sender, reply) = oneshot::channel();
        let content = Content::Request(method, request.encode_to_vec().into(), self.history());
        let (net, caller) = (self.net.clone(), self.caller);
        let call = net.with(|inner| {
            let call = inner.number();
            if inner.lives.get(&caller.from) == Some(&self.incarnation) {
                inner.waiting.insert(call, (caller, sender));
                inner.send(Packet {
                    caller,
                    call,
                    content,
                });
            }
            call
        });
        let forget = CallGuard {
            net,
            caller,
            incarnation: self.incarnation,
            call,
            pump: None,
        };
        Box::pin(async move {
            let _forget = forget;
            decode(reply.await.map_err(gone)??)
        })
    }

    fn stream<A, B>(
        &self,
        method: Method,
        requests: BoxStream<'static, A>,
    ) -> Call<'_, Incoming<'static, B>>
    where
        A: Message + 'static,
        B: Message + Default + 'static,
    {
        let (net, caller, incarnation) = (self.net.clone(), self.caller, self.incarnation);
        Box::pin(async move {
            let (sender, accepted) = oneshot::channel();
            let (items, answers) = mpsc::unbounded_channel();
            let credits = Arc::new(Semaphore::new(WINDOW));
            let reading = Reading {
                caller,
                accepted: Some(sender),
                items,
                credits: credits.clone(),
            };
            let content = Content::Open(method, self.history());
            let call = net.with(|inner| {
                let call = inner.number();
                inner.reading.insert(call, reading);
                inner.push(Packet {
                    caller,
                    call,
                    content,
                });
                call
            });
            let pumping = pump(net.clone(), caller, call, requests, credits);
            let forget = CallGuard {
                net,
                caller,
                incarnation,
                call,
                pump: Some(tokio::spawn(pumping).abort_handle()),
            };
            accepted.await.map_err(gone)??;
            let state: (mpsc::UnboundedReceiver<Body>, CallGuard) = (answers, forget);
            let answers = stream::unfold(state, |(mut answers, forget)| async move {
                let body = answers.recv().await?;
                Some((body.and_then(decode), (answers, forget)))
            });
            Ok(answers.boxed())
        })
    }
}

/// Sends a stream's requests. Waits whenever `WINDOW` messages are in flight.
async fn pump<A: Message>(
    net: Net,
    caller: Caller,
    call: u64,
    mut requests: BoxStream<'static, A>,
    credits: Arc<Semaphore>,
) {
    while let Some(request) = requests.next().await {
        let Ok(credit) = credits.acquire().await else {
            return;
        };
        credit.forget();
        let content = Content::Up(Some(request.encode_to_vec().into()));
        net.with(|inner| {
            inner.push(Packet {
                caller,
                call,
                content,
            })
        });
    }
    let content = Content::Up(None);
    net.with(|inner| {
        inner.push(Packet {
            caller,
            call,
            content,
        })
    });
}

impl PeerChannel for Channel {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        self.stream(Method::Append, requests)
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        self.unary(Method::AppendOne, &request)
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        self.unary(Method::Vote, &request)
    }

    fn leader_gone(&self, request: pb::LeaderGoneRequest) -> Call<'_, pb::LeaderGoneResponse> {
        self.unary(Method::LeaderGone, &request)
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        self.unary(Method::TransferLeader, &request)
    }

    fn reach(&self, request: pb::ReachRequest) -> Call<'_, pb::ReachResponse> {
        self.unary(Method::Reach, &request)
    }

    fn snapshot(
        &self,
        _: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        let error = PeerError::Unreachable("snapshots are not simulated".into());
        Box::pin(std::future::ready(Err(error)))
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        self.stream(Method::Propose, proposals)
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        self.unary(Method::ReadIndex, &request)
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        self.unary(Method::Members, &request)
    }
}
