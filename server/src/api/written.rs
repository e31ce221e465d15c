//! Sends the response to a write within the memory limit.

use crate::{
    actor::Actor,
    memory::{ReadReservation, SMALL_MESSAGE_BYTES},
    rpc::Reply,
};
use bytes::Bytes;
use prost::Message;
use tokio::sync::SemaphorePermit;

/// The response to a write, with the memory that it was given.
pub struct Written<'a, M> {
    /// The response.
    pub answer: M,
    /// Its memory, if it was measured.
    pub memory: Option<ReadReservation>,
    /// Otherwise, present if it may contain values. Holders of permits wait for memory, so a holder
    /// of memory must not wait for a permit.
    pub permit: Option<SemaphorePermit<'a>>,
}

impl<M: Message> Written<'_, M> {
    /// Makes a large response hold memory for reads until it is sent. It keeps its permit until it
    /// has that memory, so that clients that don't read can't make responses pile up.
    pub async fn into_reply(self, actor: &Actor) -> Reply<M> {
        let has_values = self.memory.is_some() || self.permit.is_some();
        let bytes = if has_values {
            self.answer.encoded_len()
        } else {
            0
        };
        if bytes <= SMALL_MESSAGE_BYTES {
            return Reply::Message(self.answer);
        }
        let memory = match self.memory {
            Some(memory) => Ok(memory),
            // Boxed, so that this rare case doesn't enlarge the future of every request.
            None => Box::pin(actor.account().reserve_read(bytes)).await,
        };
        // The write has taken effect, so its client must not get an error.
        let Ok(memory) = memory else {
            return Reply::Message(self.answer);
        };
        let mut buffers = vec![Bytes::from(self.answer.encode_to_vec())];
        memory.attach(&mut buffers);
        Reply::Encoded(buffers)
    }
}
