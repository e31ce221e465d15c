//! The simulated network. It carries encoded messages between members, and may lose, delay,
//! duplicate or reorder them. It can also cut links in one or both directions, and break streams.
//!
//! Unary calls behave like datagrams. The messages of a stream keep their order, as on a
//! connection: a lost message is sent again and arrives late, and a stream without progress breaks
//! at both ends after a while.

mod channel;
mod serve;

pub use channel::Wire;

use crate::{chance::Chance, plan, trace::Trace};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use sternpost_proto::internal::History;
use sternpost_raft::peer::{Caller, Endpoint, PeerError};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc, oneshot},
};

/// A stream breaks after this time without progress, in microseconds.
const STUCK_TIMEOUT: u64 = 2_000_000;
/// How often a stuck stream tries again, in microseconds.
const STUCK_RETRY_INTERVAL: u64 = 50_000;

/// The simulated methods of the gRPC service `Peer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Append,
    AppendOne,
    Vote,
    LeaderGone,
    TransferLeader,
    Reach,
    Propose,
    ReadIndex,
    Members,
}

type Body = Result<Bytes, PeerError>;

/// The content of a packet.
#[derive(Clone, Debug)]
enum Content {
    Request(Method, Bytes, History),
    Reply(Body),
    Open(Method, History),
    /// A stream message from the caller to the callee. `None` ends the stream.
    Up(Option<Bytes>),
    Cancel,
    Accept(Result<(), PeerError>),
    /// A stream message from the callee to the caller. `None` ends the stream.
    Down(Option<Body>),
}

#[derive(Clone, Debug)]
struct Packet {
    /// Identifies the caller and the callee. The two are not swapped in a response: it has the same
    /// value as its request.
    caller: Caller,
    call: u64,
    content: Content,
}

impl Packet {
    fn is_up(&self) -> bool {
        matches!(
            self.content,
            Content::Request(..) | Content::Open(..) | Content::Up(_) | Content::Cancel
        )
    }

    /// Adds the packet to the trace.
    fn trace(&self, now: u64, trace: &mut Trace) {
        let kind = std::mem::discriminant(&self.content);
        let bytes = match &self.content {
            Content::Request(_, bytes, _)
            | Content::Up(Some(bytes))
            | Content::Reply(Ok(bytes))
            | Content::Down(Some(Ok(bytes))) => bytes.as_ref(),
            _ => &[],
        };
        let head = format!("{now} {:?} {} {kind:?}", self.caller, self.call);
        trace.add(head.as_bytes());
        trace.add(bytes);
    }

    fn link(&self) -> (u64, u64) {
        if self.is_up() {
            (self.caller.from, self.caller.to)
        } else {
            (self.caller.to, self.caller.from)
        }
    }
}

/// One direction of a stream.
#[derive(Default)]
struct Pipe {
    queue: VecDeque<(u64, Packet)>,
    last_due: u64,
    stuck_since: Option<u64>,
}

enum Due {
    Packet(Packet),
    Pipe(u64, bool),
    Break(u64),
}

/// The caller's side of a stream.
struct Reading {
    caller: Caller,
    accepted: Option<oneshot::Sender<Result<(), PeerError>>>,
    items: mpsc::UnboundedSender<Body>,
    credits: Arc<Semaphore>,
}

/// A running member.
#[derive(Clone)]
struct Host {
    runtime: Handle,
    endpoint: Endpoint,
}

/// A claim of leadership or a vote, as seen in a message. The invariants check these events.
#[derive(Clone, Debug)]
pub enum Claim {
    /// This member leads this term.
    Leads { member: u64, term: u64 },
    /// This member has voted.
    Granted { member: u64, term: u64, node: u64 },
}

pub struct Inner {
    pub now: u64,
    chance: Chance,
    pub wire: plan::Wire,
    pub trace: Trace,
    events: BTreeMap<(u64, u64), Due>,
    numbers: u64,
    waiting: BTreeMap<u64, (Caller, oneshot::Sender<Body>)>,
    reading: BTreeMap<u64, Reading>,
    serving: BTreeMap<u64, (Caller, mpsc::UnboundedSender<Body>)>,
    pipes: BTreeMap<(u64, bool), Pipe>,
    hosts: BTreeMap<u64, Host>,
    /// The current incarnation of each member, which counts its starts. Packets from an earlier
    /// incarnation are dropped.
    lives: BTreeMap<u64, u64>,
    pub cut: BTreeSet<(u64, u64)>,
    /// Links on which nothing passes until the given time.
    pub clogs: BTreeMap<(u64, u64), u64>,
    /// The further delay of unary calls on a link.
    pub slow: BTreeMap<(u64, u64), u64>,
    /// Links whose streams are rejected and whose probes find a closed port, until the given time. That
    /// is false evidence of a crash. Unary calls still pass, so a leader's hold goes on.
    rejected: BTreeMap<(u64, u64), u64>,
    claims: Vec<Claim>,
    pub delivered: u64,
}

/// The network. Cheap to clone.
#[derive(Clone)]
pub struct Net(Arc<Mutex<Inner>>);

impl Net {
    pub fn new(chance: Chance, wire: plan::Wire, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            now: 0,
            chance,
            wire,
            trace,
            events: BTreeMap::new(),
            numbers: 0,
            waiting: BTreeMap::new(),
            reading: BTreeMap::new(),
            serving: BTreeMap::new(),
            pipes: BTreeMap::new(),
            hosts: BTreeMap::new(),
            lives: BTreeMap::new(),
            cut: BTreeSet::new(),
            clogs: BTreeMap::new(),
            slow: BTreeMap::new(),
            rejected: BTreeMap::new(),
            claims: Vec::new(),
            delivered: 0,
        })))
    }

    pub fn with<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        f(&mut self.0.lock())
    }

    /// Registers a new incarnation of a member. The member is unreachable until `host` is called.
    pub fn begin(&self, member: u64, incarnation: u64) {
        self.0.lock().lives.insert(member, incarnation);
    }

    /// Makes the member reachable.
    pub fn host(&self, member: u64, runtime: Handle, endpoint: Endpoint) {
        let host = Host { runtime, endpoint };
        self.0.lock().hosts.insert(member, host);
    }

    /// Removes a member. Its outgoing unary calls end at once, and its streams break after a random
    /// delay.
    pub fn lose(&self, member: u64) {
        let mut dropped: Vec<Box<dyn Send>> = Vec::new();
        let mut inner = self.0.lock();
        inner.lives.remove(&member);
        if let Some(host) = inner.hosts.remove(&member) {
            dropped.push(Box::new(host.endpoint));
        }
        for call in inner.streams(|caller| caller.from == member || caller.to == member) {
            let late_resets = inner.wire.late_resets;
            let late = inner.chance.permille(late_resets);
            let after = inner
                .chance
                .between(1000, if late { STUCK_TIMEOUT } else { 20_000 });
            let due = inner.now + after;
            inner.schedule(due, Due::Break(call));
        }
        let own: Vec<u64> = inner
            .waiting
            .iter()
            .filter(|(_, (caller, _))| caller.from == member)
            .map(|(call, _)| *call)
            .collect();
        for call in own {
            dropped.push(Box::new(inner.waiting.remove(&call)));
        }
        drop(inner);
        drop(dropped);
    }

    /// Ends all network faults. Messages that were stuck are delivered.
    pub fn heal(&self, wire: plan::Wire) {
        let mut inner = self.0.lock();
        inner.cut.clear();
        inner.clogs.clear();
        inner.slow.clear();
        inner.rejected.clear();
        inner.wire = wire;
    }

    pub fn take_claims(&self) -> Vec<Claim> {
        std::mem::take(&mut self.0.lock().claims)
    }

    /// Advances the time to `now`, and delivers the messages that are due.
    pub fn deliver(&self, now: u64) {
        loop {
            let mut inner = self.0.lock();
            let Some(entry) = inner.events.first_entry() else {
                break;
            };
            if entry.key().0 > now {
                break;
            }
            let ((due, _), event) = entry.remove_entry();
            inner.now = inner.now.max(due);
            // Drop the result after unlocking, because its destructor may lock the network again.
            let dropped = inner.handle_event(self, event);
            drop(inner);
            drop(dropped);
        }
        self.0.lock().now = now;
    }
}

impl Inner {
    pub fn note(&mut self, event: std::fmt::Arguments<'_>) {
        self.trace.note(self.now, event);
    }

    /// Makes `leader` look crashed to `member` until the given time, by breaking its streams.
    pub fn reject(&mut self, leader: u64, member: u64, until: u64) {
        self.rejected.insert((leader, member), until);
        self.reset(leader, member);
    }

    /// Breaks the streams that one member has opened to another.
    pub fn reset(&mut self, from: u64, to: u64) {
        for call in self.streams(|caller| (caller.from, caller.to) == (from, to)) {
            self.schedule(self.now, Due::Break(call));
        }
    }

    fn is_rejected(&self, link: (u64, u64)) -> bool {
        self.rejected
            .get(&link)
            .is_some_and(|until| *until > self.now)
    }

    fn streams(&self, of: impl Fn(&Caller) -> bool) -> BTreeSet<u64> {
        let reading = self.reading.iter().map(|(call, it)| (*call, it.caller));
        let serving = self
            .serving
            .iter()
            .map(|(call, (caller, _))| (*call, *caller));
        let calls = reading.chain(serving).filter(|(_, caller)| of(caller));
        calls.map(|(call, _)| call).collect()
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn schedule(&mut self, due: u64, event: Due) {
        let number = self.number();
        self.events.insert((due, number), event);
    }

    fn delay(&mut self) -> u64 {
        let (low, high) = (self.wire.delay_min, self.wire.delay_max);
        self.chance.between(low, high.max(low + 1))
    }

    fn is_blocked(&self, link: (u64, u64)) -> bool {
        self.cut.contains(&link) || self.clogs.get(&link).is_some_and(|until| *until > self.now)
    }

    /// Sends one message of a unary call.
    fn send(&mut self, packet: Packet) {
        serve::record_leader(&packet.caller, &packet.content, &mut self.claims);
        let copies = 1 + u64::from(self.chance.permille(self.wire.twice));
        for _ in 0..copies {
            if self.chance.permille(self.wire.lost) {
                continue;
            }
            let due = self.now + self.delay() + self.slow.get(&packet.link()).unwrap_or(&0);
            self.schedule(due, Due::Packet(packet.clone()));
        }
    }

    /// Sends one message of a stream, after the earlier ones.
    fn push(&mut self, packet: Packet) {
        serve::record_leader(&packet.caller, &packet.content, &mut self.claims);
        let mut delay = self.delay();
        if self.chance.permille(self.wire.lost) {
            delay += self.chance.between(50_000, 400_000);
        }
        let (call, up) = (packet.call, packet.is_up());
        if self.chance.permille(self.wire.breaks) {
            let due = self.now + delay;
            self.schedule(due, Due::Break(call));
        }
        let due = self.now + delay;
        let pipe = self.pipes.entry((call, up)).or_default();
        let due = due.max(pipe.last_due + 1);
        pipe.last_due = due;
        pipe.queue.push_back((due, packet));
        if pipe.queue.len() == 1 {
            self.schedule(due, Due::Pipe(call, up));
        }
    }

    /// Handles an event that is due. The caller must release the network's lock before it drops
    /// the result, whose destructor may lock the network again.
    fn handle_event(&mut self, net: &Net, event: Due) -> Option<Box<dyn Send>> {
        match event {
            Due::Packet(packet) => {
                let shut = self.is_blocked(packet.link());
                if shut { None } else { self.arrive(net, packet) }
            }
            Due::Pipe(call, up) => self.flow(net, call, up),
            Due::Break(call) => {
                self.pipes.remove(&(call, true));
                self.pipes.remove(&(call, false));
                let error = || PeerError::Broken("the connection broke".into());
                let serving = self.serving.remove(&call);
                if let Some((_, serving)) = &serving {
                    let _ = serving.send(Err(error()));
                }
                let reading = self.reading.remove(&call);
                if let Some(reading) = &reading {
                    let _ = reading.items.send(Err(error()));
                }
                Some(Box::new((serving, reading)))
            }
        }
    }

    /// Delivers the first message of one direction of a stream, unless it is stuck.
    fn flow(&mut self, net: &Net, call: u64, up: bool) -> Option<Box<dyn Send>> {
        let now = self.now;
        let link = self.pipes.get(&(call, up))?.queue.front()?.1.link();
        let shut = self.is_blocked(link);
        let pipe = self.pipes.get_mut(&(call, up))?;
        if shut {
            let since = *pipe.stuck_since.get_or_insert(now);
            let event = if now - since > STUCK_TIMEOUT {
                Due::Break(call)
            } else {
                Due::Pipe(call, up)
            };
            self.schedule(now + STUCK_RETRY_INTERVAL, event);
            return None;
        }
        pipe.stuck_since = None;
        let (_, packet) = pipe.queue.pop_front()?;
        match pipe.queue.front() {
            Some((due, _)) => {
                let due = (*due).max(now);
                self.schedule(due, Due::Pipe(call, up));
            }
            None => drop(self.pipes.remove(&(call, up))),
        }
        self.arrive(net, packet)
    }

    fn arrive(&mut self, net: &Net, packet: Packet) -> Option<Box<dyn Send>> {
        self.delivered += 1;
        packet.trace(self.now, &mut self.trace);
        self.trace.message(self.now, || serve::describe(&packet));
        let Packet {
            caller,
            call,
            content,
        } = packet;
        match content {
            Content::Request(method, bytes, history) => match self.hosts.get(&caller.to) {
                Some(host) => {
                    serve::answer(net.clone(), host, (caller, history), call, method, bytes)
                }
                None => self.handle_unreachable(caller, call),
            },
            Content::Open(method, history) => match self.hosts.get(&caller.to) {
                Some(host) if !self.is_rejected((caller.from, caller.to)) => {
                    let (sender, receiver) = mpsc::unbounded_channel();
                    serve::stream(net.clone(), host, (caller, history), call, method, receiver);
                    self.serving.insert(call, (caller, sender));
                }
                _ => {
                    let gone = Err(PeerError::Unreachable("no process is listening".into()));
                    let content = Content::Accept(gone);
                    self.push(Packet {
                        caller,
                        call,
                        content,
                    });
                }
            },
            Content::Up(Some(bytes)) => {
                if let Some((_, serving)) = self.serving.get(&call) {
                    let _ = serving.send(Ok(bytes));
                }
                if let Some(reading) = self.reading.get(&call) {
                    reading.credits.add_permits(1);
                }
            }
            Content::Up(None) | Content::Cancel => {
                return Some(Box::new(self.serving.remove(&call)));
            }
            Content::Reply(body) => {
                let (_, waiting) = self.waiting.remove(&call)?;
                let _ = waiting.send(body);
            }
            Content::Accept(accepted) => {
                let reading = self.reading.get_mut(&call)?;
                let _ = reading.accepted.take()?.send(accepted);
            }
            Content::Down(Some(body)) => {
                let _ = self.reading.get(&call)?.items.send(body);
            }
            Content::Down(None) => return Some(Box::new(self.reading.remove(&call))),
        }
        None
    }

    /// Handles a call to a member that is down. The caller gets an error in 70 % of the cases, and
    /// no response otherwise.
    fn handle_unreachable(&mut self, caller: Caller, call: u64) {
        if self.chance.permille(700) {
            let content = Content::Reply(Err(PeerError::Unreachable(
                "no process is listening".into(),
            )));
            self.send(Packet {
                caller,
                call,
                content,
            });
        }
    }
}
