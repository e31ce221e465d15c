//! The stream for entries ("msgappv2"). A tag precedes each item. A message that continues the one
//! before it has a short form: the number of entries, a frame for each, and the commit index.

use super::frame::{Decoder, checked};
use anyhow::{anyhow, bail};
use prost::Message as _;
use sternpost_proto::etcdlog::{Entry, Message, MessageType};
use sternpost_raft::peer::MESSAGE_BYTES_MAX;

pub(crate) const KEEPALIVE_TAG: u8 = 0;
const SHORT_TAG: u8 = 1;
pub(crate) const FRAME_TAG: u8 = 2;

/// What comes next in the stream.
#[derive(Clone, Copy, Default)]
enum Expected {
    #[default]
    Tag,
    Frame,
    Count,
    /// This many entries, and then the commit index.
    Entries(u64),
}

/// The state of one stream.
#[derive(Default)]
pub(crate) struct Appends {
    expected: Expected,
    /// The next message in the short form, as far as it is known.
    short: Message,
    /// The memory that its entries take.
    bytes: usize,
}

impl Appends {
    /// The next message, once `input` has all of it.
    pub(crate) fn next(&mut self, input: &mut Decoder) -> anyhow::Result<Option<Message>> {
        loop {
            let expected = match self.expected {
                Expected::Tag => input.byte().map(after_tag).transpose()?,
                Expected::Frame => return Ok(input.next()?.map(|it| self.finish(it))),
                Expected::Count => input.number().map(Expected::Entries),
                Expected::Entries(0) => {
                    let short = input.number().map(|commit| Message {
                        commit,
                        ..std::mem::take(&mut self.short)
                    });
                    return Ok(short.map(checked).transpose()?.map(|it| self.finish(it)));
                }
                Expected::Entries(left) => self
                    .take_entry(input)?
                    .then_some(Expected::Entries(left - 1)),
            };
            match expected {
                Some(expected) => self.expected = expected,
                None => return Ok(None),
            }
        }
    }

    fn take_entry(&mut self, input: &mut Decoder) -> anyhow::Result<bool> {
        let Some(encoded) = input.frame()? else {
            return Ok(false);
        };
        self.bytes += encoded.len() + size_of::<Entry>();
        if self.bytes > MESSAGE_BYTES_MAX {
            bail!("a message is too large");
        }
        let entry = Entry::decode(encoded)?;
        self.short.entries.push(entry);
        Ok(true)
    }

    fn finish(&mut self, message: Message) -> Message {
        let short = Message {
            r#type: MessageType::MsgApp.into(),
            from: message.from,
            to: message.to,
            term: message.term,
            log_term: message.term,
            index: message.entries.last().map_or(message.index, |it| it.index),
            ..Message::default()
        };
        *self = Self {
            short,
            ..Self::default()
        };
        message
    }
}

fn after_tag(tag: u8) -> anyhow::Result<Expected> {
    match tag {
        KEEPALIVE_TAG => Ok(Expected::Tag),
        SHORT_TAG => Ok(Expected::Count),
        FRAME_TAG => Ok(Expected::Frame),
        _ => Err(anyhow!("unknown tag {tag}")),
    }
}
