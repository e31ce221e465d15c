//! Prints a protobuf message as JSON incrementally. As a result, a long response is never in memory
//! in full as both protobuf and JSON, and printing it doesn't block the thread for long.

use crate::{
    pieces::BufferQueue,
    schema::{Field, Kind, MessageId, Schema},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Buf as _;
use prost::{
    DecodeError,
    encoding::{DecodeContext, decode_key, decode_varint, skip_field},
};
use std::{fmt::Write as _, sync::Arc};

/// Characters that are written as escape sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escapes {
    /// Only those that JSON requires.
    Json,
    /// Also the characters that are special in HTML, as Go's `encoding/json` does.
    Html,
}

/// Prints one message. The fields must be sorted by number, so that the items of a repeated field
/// are adjacent. All of our encoders write them in that order.
pub struct Printer {
    schema: Arc<Schema>,
    message: BufferQueue,
    escapes: Escapes,
    open: Vec<OpenMessage>,
    is_begun: bool,
}

/// A message whose closing brace hasn't been printed yet.
struct OpenMessage {
    id: MessageId,
    /// The number of unread input bytes that will be left when this message ends.
    end: usize,
    /// Index of the field that was printed last.
    last: Option<usize>,
    /// Whether the `last` field is a list whose closing bracket hasn't been printed yet.
    is_list: bool,
}

impl Printer {
    /// Creates a printer for `message`, which must be complete.
    pub fn new(schema: Arc<Schema>, id: MessageId, message: BufferQueue, escapes: Escapes) -> Self {
        let outermost = OpenMessage {
            id,
            end: 0,
            last: None,
            is_list: false,
        };
        Self {
            schema,
            message,
            escapes,
            open: vec![outermost],
            is_begun: false,
        }
    }

    /// Appends JSON until `target` has about `chunk_bytes` bytes. Returns true at the end of the
    /// message.
    pub fn print(&mut self, target: &mut String, chunk_bytes: usize) -> Result<bool, DecodeError> {
        if !std::mem::replace(&mut self.is_begun, true) {
            target.push('{');
        }
        let schema = self.schema.clone();
        while let Some(open) = self.open.last() {
            if self.message.remaining() <= open.end {
                target.push_str(if open.is_list { "]}" } else { "}" });
                self.open.pop();
                continue;
            }
            if target.len() >= chunk_bytes {
                return Ok(false);
            }
            let (number, wire_type) = decode_key(&mut self.message)?;
            let fields = schema.fields(open.id);
            match fields.iter().position(|field| field.number == number) {
                Some(index) => self.field(&fields[index], index, target)?,
                None => {
                    let context = DecodeContext::default();
                    skip_field(wire_type, number, &mut self.message, context)?;
                }
            }
        }
        Ok(true)
    }

    fn field(
        &mut self,
        field: &Field,
        index: usize,
        target: &mut String,
    ) -> Result<(), DecodeError> {
        let value = decode_varint(&mut self.message)?;
        let length = usize::try_from(value).unwrap_or(usize::MAX);
        let is_kept = field.is_repeated || field.oneof.is_some();
        match field.kind {
            Kind::Message(id) => {
                let end = self.message.remaining().saturating_sub(length);
                self.begin(field, index, target);
                target.push('{');
                self.open.push(OpenMessage {
                    id,
                    end,
                    last: None,
                    is_list: false,
                });
            }
            // A zero value is equivalent to an unset field and is omitted.
            _ if value == 0 && !is_kept => {}
            Kind::Text | Kind::Bytes => {
                let length = length.min(self.message.remaining());
                let bytes = self.message.copy_to_bytes(length);
                self.begin(field, index, target);
                if field.kind == Kind::Bytes {
                    target.push('"');
                    BASE64_STANDARD.encode_string(bytes, target);
                    target.push('"');
                } else {
                    put_text(&String::from_utf8_lossy(&bytes), self.escapes, target);
                }
            }
            _ => {
                self.begin(field, index, target);
                self.number(field.kind, value, target);
            }
        }
        Ok(())
    }

    /// Writes the separators and the name in front of a value.
    fn begin(&mut self, field: &Field, index: usize, target: &mut String) {
        let open = self.open.last_mut().expect("a field is in a message");
        let before = open.last.replace(index);
        if before == Some(index) && field.is_repeated {
            target.push(',');
            return;
        }
        if open.is_list {
            target.push(']');
        }
        if before.is_some() {
            target.push(',');
        }
        put(target, format_args!("\"{}\":", field.name));
        open.is_list = field.is_repeated;
        if field.is_repeated {
            target.push('[');
        }
    }

    fn number(&self, kind: Kind, value: u64, target: &mut String) {
        match kind {
            Kind::Bool => target.push_str(if value == 0 { "false" } else { "true" }),
            // 64-bit numbers are quoted, because JavaScript's numbers have only 53 bits of
            // precision.
            Kind::Int64 => put(target, format_args!("\"{}\"", value.cast_signed())),
            Kind::Uint64 => put(target, format_args!("\"{value}\"")),
            Kind::Enum(id) => {
                let number = value as i32;
                match self.schema.enum_name(id, number) {
                    Some(name) => put(target, format_args!("\"{name}\"")),
                    None => put(target, format_args!("{number}")),
                }
            }
            Kind::Uint32 | Kind::Text | Kind::Bytes | Kind::Message(_) => {
                put(target, format_args!("{}", value as u32));
            }
        }
    }
}

/// Appends a quoted string.
pub fn put_text(text: &str, escapes: Escapes, target: &mut String) {
    target.push('"');
    let mut rest = text;
    while let Some(at) = rest.find(|character| is_escaped(character, escapes)) {
        let (plain, special) = rest.split_at(at);
        target.push_str(plain);
        let mut characters = special.chars();
        match characters.next() {
            Some(quote @ ('"' | '\\')) => target.extend(['\\', quote]),
            Some('\x08') => target.push_str("\\b"),
            Some('\x0c') => target.push_str("\\f"),
            Some('\n') => target.push_str("\\n"),
            Some('\r') => target.push_str("\\r"),
            Some('\t') => target.push_str("\\t"),
            Some(other) => put(target, format_args!("\\u{:04x}", u32::from(other))),
            None => {}
        }
        rest = characters.as_str();
    }
    target.push_str(rest);
    target.push('"');
}

fn is_escaped(character: char, escapes: Escapes) -> bool {
    match character {
        '"' | '\\' | '\0'..' ' => true,
        '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => escapes == Escapes::Html,
        _ => false,
    }
}

fn put(target: &mut String, text: std::fmt::Arguments<'_>) {
    target
        .write_fmt(text)
        .expect("writing to a String can't fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use sternpost_proto::{ROUTES, etcdserverpb as pb, mvccpb};

    fn printed(path: &str, message: &impl Message, chunk_bytes: usize) -> String {
        let schema = Arc::new(Schema::new(ROUTES));
        let answer = schema.route(path).unwrap().answer;
        let mut pieces = BufferQueue::default();
        for piece in message.encode_to_vec().chunks(7) {
            pieces.push(piece.to_vec().into());
        }
        let mut printer = Printer::new(schema, answer, pieces, Escapes::Html);
        let mut whole = String::new();
        loop {
            let mut part = String::new();
            let is_over = printer.print(&mut part, chunk_bytes).unwrap();
            whole.push_str(&part);
            if is_over {
                return whole;
            }
        }
    }

    #[test]
    fn output_matches_protojson_for_any_chunk_size() {
        let kv = |key: &'static str, value: &'static str| mvccpb::KeyValue {
            key: key.into(),
            value: value.into(),
            lease: -1,
            ..Default::default()
        };
        let range = pb::RangeResponse {
            header: Some(pb::ResponseHeader {
                cluster_id: u64::MAX,
                ..Default::default()
            }),
            kvs: vec![kv("a", "?>"), kv("b", "")],
            more: true,
            count: 0,
        };
        let range_json = concat!(
            r#"{"header":{"cluster_id":"18446744073709551615"},"#,
            r#""kvs":[{"key":"YQ==","value":"Pz4=","lease":"-1"},{"key":"Yg==","lease":"-1"}],"more":true}"#
        );
        for chunk_bytes in [1, 30, 1000] {
            assert_eq!(printed("/v3/kv/range", &range, chunk_bytes), range_json);
        }
        let txn = pb::TxnResponse {
            responses: vec![pb::ResponseOp {
                response: Some(pb::response_op::Response::ResponseRange(range)),
            }],
            ..Default::default()
        };
        let txn_json = format!(r#"{{"responses":[{{"response_range":{range_json}}}]}}"#);
        for chunk_bytes in [1, 1000] {
            assert_eq!(printed("/v3/kv/txn", &txn, chunk_bytes), txn_json);
        }
        assert_eq!(printed("/v3/kv/txn", &pb::TxnResponse::default(), 1), "{}");
    }

    #[test]
    fn numbers_and_strings_are_formatted_as_in_go() {
        let alarms = pb::AlarmResponse {
            alarms: [1, 9]
                .map(|alarm| pb::AlarmMember {
                    member_id: 0,
                    alarm,
                })
                .to_vec(),
            ..Default::default()
        };
        let json = r#"{"alarms":[{"alarm":"NOSPACE"},{"alarm":9}]}"#;
        assert_eq!(printed("/v3/maintenance/alarm", &alarms, 1), json);
        let hash = pb::HashResponse {
            hash: u32::MAX,
            ..Default::default()
        };
        let json = r#"{"hash":4294967295}"#;
        assert_eq!(printed("/v3/maintenance/hash", &hash, 1), json);
        let status = pb::StatusResponse {
            version: "\"<\n\u{1f}é\u{2028}".to_owned(),
            errors: vec![String::new()],
            ..Default::default()
        };
        let json = "{\"version\":\"\\\"\\u003c\\n\\u001fé\\u2028\",\"errors\":[\"\"]}";
        assert_eq!(printed("/v3/maintenance/status", &status, 1), json);
        let mut plain = String::new();
        put_text("a<b\u{7f}", Escapes::Json, &mut plain);
        assert_eq!(plain, "\"a<b\u{7f}\"");
    }
}
