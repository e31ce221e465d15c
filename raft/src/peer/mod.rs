//! The protocol between members.
//!
//! [`Transport`] connects to a member, [`PeerChannel`] makes the calls, and [`Endpoint`] answers
//! them. All of them use the messages of `proto/internal/peer.proto`, so the transport can also be
//! a simulated network. The real one is [`GrpcTransport`], served by [`PeerService`].
//!
//! - Client side: `network` implements openraft's network, and `unanswered` matches responses to
//!   requests; `client`, `link` and `dial` make the connections. `repeated` keeps a stream for
//!   frequent calls, and `ask` repeats those that get no answer.
//! - Server side: `service` and `endpoint`. `deferred_acks` defers some acknowledgements. `propose`
//!   and `read_index` answer requests from followers. `backing` limits pre-votes.
//! - Encoding: `codec`, `caller`, `errors`.
//! - `leader_contact`: when the leader last sent a message. `lag`: how far a member may lag before
//!   it gets a snapshot. `suspicion`: whether the leader's process is gone.
//! - For leadership transfers: `candidacy` is this member's status, `reports` has that of the
//!   followers, and `reach` tells which members this one can call.
//! - `recording`: tracks what the other members have acknowledged. `virtual_voter`: the extra voter
//!   during a change in a mixed cluster.

mod ask;
mod backing;
mod caller;
mod candidacy;
mod client;
mod codec;
mod deferred_acks;
mod dial;
mod endpoint;
mod errors;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
mod lag;
mod leader_contact;
mod link;
mod network;
mod propose;
mod reach;
mod read_index;
mod recording;
mod repeated;
mod reports;
mod service;
mod suspicion;
mod transport;
mod unanswered;
mod virtual_voter;

pub(crate) use self::{
    ask::ask_until_answered,
    candidacy::Candidacy,
    endpoint::EndpointParts,
    lag::LagRule,
    leader_contact::LeaderContact,
    network::Peers,
    reach::routes,
    read_index::{current_vote, read_position},
    recording::RecordingTransport,
    reports::Reports,
    suspicion::{Evidence, Suspicion, SuspicionParts},
};
pub use self::{
    client::GrpcTransport,
    dial::{Connection, Dial, Dialled, PlainTcp},
    endpoint::Endpoint,
    link::MemberConnection,
    service::PeerService,
    transport::{
        Call, Incoming, MESSAGE_BYTES_MAX, NoTransport, PeerChannel, PeerError, Presence, Purpose,
        Route, Transport,
    },
};
pub use crate::guard::{Caller, Guard, Origin, PROTOCOL_MAX, PROTOCOL_MIN};
