//! The messages for one etcd member.
//!
//! The receiver opens the streams: one for entries, and one for all other messages. Until it has,
//! each message is posted in a request of its own. A member opens no stream to a member whose
//! addition it has not applied yet.

use crate::codec::{
    appends::{FRAME_TAG, KEEPALIVE_TAG},
    frame,
};
use bytes::Bytes;
use futures_util::{Stream, stream};
use parking_lot::Mutex;
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use sternpost_proto::etcdlog::{Message, MessageType};
use sternpost_raft::peer::PeerError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The maximum size of the messages in one queue, unless it has a single one.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// The size that is counted for each message in addition to its bytes.
const MESSAGE_OVERHEAD: usize = 512;
/// etcd closes a stream after five silent seconds.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1500);

/// A way to the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Entries,
    Messages,
    Posts,
}

impl Lane {
    fn encode(self, message: &Message) -> Bytes {
        match self {
            Self::Entries => frame::encode(&[FRAME_TAG], message),
            Self::Messages => frame::encode(&[], message),
            Self::Posts => message.encode_to_vec().into(),
        }
    }

    fn keepalive(self) -> Option<Bytes> {
        match self {
            Self::Entries => Some(Bytes::from_static(&[KEEPALIVE_TAG])),
            Self::Messages => Some(self.encode(&frame::keepalive())),
            Self::Posts => None,
        }
    }
}

#[derive(Clone)]
struct Queue {
    /// `space` bounds it.
    sender: mpsc::UnboundedSender<(Bytes, OwnedSemaphorePermit)>,
    space: Arc<Semaphore>,
}

/// The queue of each lane that is open.
#[derive(Default)]
pub(crate) struct Outbox(Mutex<[Option<Queue>; 3]>);

impl Outbox {
    /// Opens a lane, and returns the bytes to send. The lane's previous stream ends.
    pub(crate) fn attach(&self, lane: Lane) -> impl Stream<Item = Bytes> + Send + use<> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let space = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
        self.0.lock()[lane as usize] = Some(Queue { sender, space });
        stream::unfold(receiver, move |mut receiver| async move {
            loop {
                let next = match tokio::time::timeout(KEEPALIVE_INTERVAL, receiver.recv()).await {
                    Ok(queued) => Some(queued?.0),
                    Err(_elapsed) => lane.keepalive(),
                };
                if let Some(bytes) = next {
                    return Some((bytes, receiver));
                }
            }
        })
    }

    /// Closes all lanes.
    pub(crate) fn detach(&self) {
        *self.0.lock() = Default::default();
    }

    /// Queues a message on the best lane that is open. It is posted only if the member `is_active`.
    pub(super) fn send(&self, message: &Message, is_active: bool) -> Result<(), PeerError> {
        let lanes = [
            (Lane::Entries, message.r#type() == MessageType::MsgApp),
            (Lane::Messages, true),
            (Lane::Posts, is_active),
        ];
        let open = lanes.into_iter().find_map(|(lane, fits)| {
            let queue = self.0.lock()[lane as usize].clone()?;
            (fits && !queue.sender.is_closed()).then_some((lane, queue))
        });
        let unreachable = |why: &str| PeerError::Unreachable(why.to_owned());
        let (lane, queue) = open.ok_or_else(|| unreachable("no connection"))?;
        let bytes = lane.encode(message);
        let size = QUEUE_BYTES_MAX.min(bytes.len() + MESSAGE_OVERHEAD);
        let permit = queue.space.try_acquire_many_owned(size as u32);
        let permit = permit.map_err(|_| unreachable("it doesn't read its messages"))?;
        let sent = queue.sender.send((bytes, permit));
        sent.map_err(|_| unreachable("no connection"))
    }
}
