//! The state of an admitted call, which its request body, its handler and its response body share.

use super::{
    LocalMember, MethodPolicy,
    codec::Reply,
    policy::{is_vital, may_read_health, method_policy},
    recorder::CallRecorder,
};
use crate::{
    actor::Actor,
    error::ApiError,
    memory::{CALL_BYTES, ConnectionMemory, MemoryReservation, Use},
};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use sternpost_metrics::{AdmissionEvent, Method};
use sternpost_proto::sternpostpb::TrafficRow;
use sternpost_telemetry::traces::CallTrace;
use tonic::{Code, Status};

/// Larger messages of a stream bypass tonic's buffer. The limit is low, because thousands of streams
/// each keep the largest buffer that they ever needed.
pub const STREAM_MESSAGE_BYTES: usize = 2 << 10;

/// An admitted call.
pub struct Call {
    /// Properties and metrics of the method.
    pub method: Arc<Method>,
    /// The memory of the call's connection.
    pub account: ConnectionMemory,
    state: Mutex<CallState>,
}

struct CallState {
    recorder: CallRecorder,
    /// The memory of the call and its largest request.
    charge: MemoryReservation,
    /// A large response for which tonic has encoded a placeholder (`large.rs`).
    large: Option<Vec<Bytes>>,
}

/// The request extension from which a handler gets its caller.
#[derive(Clone)]
pub struct RequestContext {
    /// The caller.
    pub actor: Actor,
    /// The call.
    pub call: Arc<Call>,
    /// The client wants its stream to end when the leader is lost.
    pub needs_leader: bool,
    /// Set if the call has credentials or a policy to check.
    member: Option<Arc<dyn LocalMember>>,
}

impl RequestContext {
    /// The context of a call that has passed admission.
    pub fn new(
        actor: Actor,
        recorder: CallRecorder,
        member: &Arc<dyn LocalMember>,
        needs_leader: bool,
    ) -> Self {
        let call = Call::new(recorder, actor.account());
        let has_policy = method_policy(&call.method.path) != MethodPolicy::PerRequest;
        Self {
            member: (has_policy || actor.credentials().is_some()).then(|| member.clone()),
            actor,
            needs_leader,
            call,
        }
    }

    /// Waits until this member can verify the caller's token, then checks the policy of the method.
    /// The permission for particular keys is checked when the request is executed.
    pub async fn authorize(&self) -> Result<(), ApiError> {
        let Some(member) = &self.member else {
            return Ok(());
        };
        if let Some(credentials) = self.actor.credentials()
            && let Some(caught_up) = member.catch_up(credentials)
        {
            caught_up.await?;
        }
        match method_policy(&self.call.method.path) {
            MethodPolicy::PerRequest => Ok(()),
            policy => member.check(&self.actor, policy),
        }
    }
}

fn memory_use(method: &Method) -> Use {
    if method.client_streams {
        Use::Standing
    } else {
        Use::Request
    }
}

/// Refuses a call if its connection holds too much, or has no place in the pool. The bytes of its request
/// are already charged. `message` is that request, once it has arrived.
pub fn check_memory(
    account: &ConnectionMemory,
    method: &Method,
    request_bytes: usize,
    message: Option<&[u8]>,
) -> Result<(), Status> {
    let used_for = memory_use(method);
    // Any range looks like a probe until its request arrives, but a probe has a connection of its own.
    let is_probe = || may_read_health(&method.path, message) && account.call_bytes() <= CALL_BYTES;
    let is_vital = || request_bytes <= CALL_BYTES && (is_vital(&method.path) || is_probe());
    if !account.takes_place() && !is_vital() {
        AdmissionEvent::MemoryRefused.count();
        return Err(ApiError::TooManyConnections.into());
    }
    if account.refuses_more(used_for) && (!is_vital() || account.refuses_vital(used_for)) {
        return Err(memory_refusal(method));
    }
    Ok(())
}

/// Counts the refusal of a call for lack of memory, and returns its status.
pub fn memory_refusal(method: &Method) -> Status {
    AdmissionEvent::MemoryRefused.count();
    let refusal = ApiError::RequestTooManyRequests;
    if method.client_streams {
        // After any other code, a Go client that resumes its watches closes them for good.
        Status::unavailable(refusal.text())
    } else {
        refusal.into()
    }
}

impl Call {
    /// Charges a new call to its connection.
    pub fn new(recorder: CallRecorder, account: ConnectionMemory) -> Arc<Self> {
        let used_for = memory_use(recorder.method());
        Arc::new(Self {
            method: recorder.method().clone(),
            state: Mutex::new(CallState {
                recorder,
                charge: account.charge(used_for, CALL_BYTES),
                large: None,
            }),
            account,
        })
    }

    /// Charges a request, or the received part of one, until the call ends.
    pub fn hold(&self, bytes: usize) {
        // The charge for the call itself covers a short request.
        if bytes > CALL_BYTES / 4 {
            let charge = &mut self.state.lock().charge;
            charge.set(charge.bytes().max(CALL_BYTES + bytes));
        }
    }

    /// Charges and records the only request of a call.
    pub fn record_request(&self, message: &Bytes) -> Result<(), Status> {
        self.state.lock().recorder.record_request(message);
        self.hold(message.len());
        check_memory(&self.account, &self.method, message.len(), Some(message))
    }

    /// The spans of the call, if it is sampled.
    #[cold]
    pub fn trace(&self) -> Option<Arc<CallTrace>> {
        self.state.lock().recorder.trace.clone()
    }

    /// See [`CallRecorder::waiting_row`].
    pub fn waiting_row(&self) -> Option<TrafficRow> {
        self.state.lock().recorder.waiting_row()
    }

    /// Records the length of the only response of a call, before it is sent.
    pub fn record_reply(&self, bytes: usize) {
        self.state.lock().recorder.reply_bytes = bytes;
    }

    /// Records the size of response messages.
    pub fn record_sent(&self, bytes: u64) {
        self.state.lock().recorder.record_sent(bytes);
    }

    /// Records the result. Further calls have no effect.
    pub fn finish(&self, code: Code) {
        self.state.lock().recorder.finish(code);
    }

    /// Whether a response of this length has to bypass tonic's buffer.
    pub fn is_large(&self, bytes: usize) -> bool {
        if self.method.streams {
            bytes > STREAM_MESSAGE_BYTES
        } else {
            self.account.needs_reservation(bytes)
        }
    }

    /// Keeps a large response for the response body, and returns its placeholder.
    pub fn put_large<A: Message>(&self, reply: Reply<A>) -> Reply<A> {
        self.state.lock().large = Some(match reply {
            Reply::Message(message) => vec![self.account.attach(message.encode_to_vec().into())],
            Reply::Encoded(buffers) => buffers,
            Reply::Pair(buffers) => buffers.into(),
        });
        Reply::Encoded(Vec::new())
    }

    /// Whether the response body has yet to take a large response.
    pub fn has_large(&self) -> bool {
        self.state.lock().large.is_some()
    }

    /// Takes the response whose placeholder is the last message that tonic has encoded.
    pub fn take_large(&self) -> Option<Vec<Bytes>> {
        self.state.lock().large.take()
    }
}
