//! The protocol between members.
//!
//! [`Transport`] connects to a member, [`PeerChannel`] makes the calls, and [`Endpoint`] answers
//! them. All of them use the messages of `proto/internal/peer.proto`, so the transport can also be
//! a simulated network. The real one is [`GrpcTransport`], served by [`PeerService`].

mod client;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
mod members;
mod server;
mod transport;
mod wire;

pub(crate) use self::{
    client::{ask::ask_until_answered, network::Peers, recording::RecordingTransport},
    members::{
        candidacy::Candidacy,
        lag::LagRule,
        leader_contact::LeaderContact,
        reach::routes,
        reports::Reports,
        suspicion::{Evidence, Suspicion, SuspicionParts},
    },
    server::{
        endpoint::EndpointParts,
        read_index::{current_vote, read_position},
    },
};
pub use self::{
    client::{
        dial::{Connection, Dial, Dialled, PlainTcp},
        grpc::GrpcTransport,
        link::MemberConnection,
    },
    server::{endpoint::Endpoint, service::PeerService},
    transport::{
        Call, Incoming, MESSAGE_BYTES_MAX, NoTransport, PeerChannel, PeerError, Presence, Purpose,
        Route, Transport,
    },
};
pub use crate::guard::{Caller, Founding, Guard, PROTOCOL_MAX, PROTOCOL_MIN};
