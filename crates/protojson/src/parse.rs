//! Converts a JSON value to a message in protobuf's wire format.
//!
//! The rules are those of Go's `protojson`, with additions that etcd 3.4 and 3.5 accept: `null`
//! for any message, several fields of a oneof, bytes as an array of numbers, and any number of line
//! breaks in base64.

use super::{
    go::JsonError,
    lexer::{Kind as Is, Lexer, Token},
    number,
};
use crate::schema::{EnumId, Field, Kind, MessageId, Schema};
use base64::{
    Engine as _,
    alphabet::{Alphabet, STANDARD, URL_SAFE},
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use prost::encoding::{WireType, encode_key, encode_varint};
use std::borrow::Cow;

/// Maximum nesting of messages, which bounds the stack. The deepest valid request is a transaction
/// with 128 levels of two messages each (docs/reference/compat.md).
const DEPTH_MAX: u32 = 260;

/// The number of bytes reserved for the length of a nested message. The length is known only after
/// the message has been written. The length's varint is always padded to this size, so that filling
/// it in never shifts the message's bytes.
const LENGTH_BYTES: usize = 5;

/// Parses `json`, which must be a complete value, and appends the encoded message to `target`.
pub fn parse(
    schema: &Schema,
    message: MessageId,
    json: &[u8],
    target: &mut Vec<u8>,
) -> Result<(), JsonError> {
    let mut parser = Parser {
        schema,
        lexer: Lexer::new(json),
        target,
        depth: 0,
    };
    parser.message(message)
}

struct Parser<'a, 'b> {
    schema: &'a Schema,
    lexer: Lexer<'a>,
    target: &'b mut Vec<u8>,
    depth: u32,
}

impl<'a> Parser<'a, '_> {
    fn message(&mut self, id: MessageId) -> Result<(), JsonError> {
        if self.depth == DEPTH_MAX {
            return Err(JsonError::of_proto("exceeded max recursion depth"));
        }
        if self.lexer.peek() == Some(b'n') {
            return self.lexer.skip();
        }
        self.expect(&Is::ObjectOpen)?;
        self.depth += 1;
        let fields = self.schema.fields(id);
        let (mut seen, mut chosen) = (0u64, 0u64);
        loop {
            let token = self.lexer.next()?;
            let name = match &token.kind {
                Is::Text(name) => name,
                Is::ObjectClose => break,
                _ => return Err(self.lexer.unexpected(&token)),
            };
            let Some(index) = field_index(fields, name) else {
                self.lexer.skip()?;
                continue;
            };
            if seen & 1 << index != 0 {
                return Err(self.wrong(&token, "duplicate field "));
            }
            seen |= 1 << index;
            if self.lexer.peek() == Some(b'n') {
                self.lexer.skip()?;
                continue;
            }
            let field = &fields[index];
            let start = self.target.len();
            self.field(field)?;
            // Of a oneof, the field that is declared last counts. The decoder takes the last one
            // that is written.
            if field.oneof.is_some() {
                let wins = |at: usize| chosen & 1 << at != 0 && fields[at].oneof == field.oneof;
                if (index..fields.len()).any(wins) {
                    self.target.truncate(start);
                }
                chosen |= 1 << index;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn field(&mut self, field: &Field) -> Result<(), JsonError> {
        if !field.is_repeated {
            return self.value(field);
        }
        self.expect(&Is::ArrayOpen)?;
        while self.lexer.peek() != Some(b']') {
            self.value(field)?;
        }
        self.expect(&Is::ArrayClose)
    }

    fn value(&mut self, field: &Field) -> Result<(), JsonError> {
        if let Kind::Message(id) = field.kind {
            encode_key(field.number, WireType::LengthDelimited, self.target);
            let start = self.target.len() + LENGTH_BYTES;
            self.target.resize(start, 0);
            self.message(id)?;
            let length = self.target.len() - start;
            self.target[start - LENGTH_BYTES..start].copy_from_slice(&wide_varint(length));
            return Ok(());
        }
        let token = self.lexer.next()?;
        // In a oneof or a repeated field, a zero value is not the same as an absent one.
        let is_kept = field.is_repeated || field.oneof.is_some();
        let scalar = match (field.kind, &token.kind) {
            (Kind::Bytes, Is::ArrayOpen) => self.byte_array(),
            _ => self.scalar(&token, field.kind),
        };
        match scalar {
            Some(Scalar::Number(number)) if number != 0 || is_kept => {
                encode_key(field.number, WireType::Varint, self.target);
                encode_varint(number, self.target);
            }
            Some(Scalar::Bytes(bytes)) if !bytes.is_empty() || is_kept => {
                encode_key(field.number, WireType::LengthDelimited, self.target);
                encode_varint(bytes.len() as u64, self.target);
                self.target.extend_from_slice(&bytes);
            }
            Some(_) => {}
            None => {
                let kind = name_of(field.kind);
                let before = format!("invalid value for {kind} field {}: ", field.json_name);
                return Err(self.wrong(&token, &before));
            }
        }
        Ok(())
    }

    /// Reads the rest of an array of numbers; `None` if it has anything but bytes.
    fn byte_array(&mut self) -> Option<Scalar<'static>> {
        let mut bytes = Vec::new();
        loop {
            let token = self.lexer.next().ok()?;
            match token.kind {
                Is::ArrayClose => return Some(Scalar::Bytes(bytes.into())),
                Is::Number => bytes.push(integer::<u8>(&token)?),
                _ => return None,
            }
        }
    }

    /// Converts a token to a value of the field's type; `None` if the token doesn't fit that type.
    fn scalar<'t>(&self, token: &'t Token<'a>, kind: Kind) -> Option<Scalar<'t>> {
        Some(match (kind, &token.kind) {
            (Kind::Bool, Is::Bool(yes)) => Scalar::Number((*yes).into()),
            (Kind::Int64, _) => Scalar::Number(integer::<i64>(token)?.cast_unsigned()),
            (Kind::Uint64, _) => Scalar::Number(integer(token)?),
            (Kind::Uint32, _) => Scalar::Number(integer::<u32>(token)?.into()),
            (Kind::Text, Is::Text(text)) => Scalar::Bytes(text.as_bytes().into()),
            (Kind::Bytes, Is::Text(text)) => Scalar::Bytes(bytes(text)?.into()),
            (Kind::Enum(id), _) => return self.enumeration(token, id),
            _ => return None,
        })
    }

    fn enumeration(&self, token: &Token<'_>, id: EnumId) -> Option<Scalar<'static>> {
        let number = match &token.kind {
            Is::Text(name) => match self.schema.enum_number(id, name) {
                Some(number) => number,
                // An unknown name of an enum value, perhaps from a later version, is treated as a
                // missing value.
                None => return Some(Scalar::Nothing),
            },
            Is::Number => integer::<i32>(token)?,
            _ => return None,
        };
        Some(Scalar::Number(i64::from(number).cast_unsigned()))
    }

    fn expect(&mut self, kind: &Is<'_>) -> Result<(), JsonError> {
        let token = self.lexer.next()?;
        if token.kind == *kind {
            return Ok(());
        }
        Err(self.lexer.unexpected(&token))
    }

    fn wrong(&self, token: &Token<'_>, before: &str) -> JsonError {
        let raw = String::from_utf8_lossy(token.raw);
        let text = format!("{before}{raw}");
        self.lexer.refusal(token.at, &text)
    }
}

/// A value in the wire format.
enum Scalar<'a> {
    Number(u64),
    Bytes(Cow<'a, [u8]>),
    Nothing,
}

/// Finds a field by its JSON name or its name in the `.proto` file.
fn field_index(fields: &[Field], name: &str) -> Option<usize> {
    let by_json = fields.iter().position(|field| field.json_name == name);
    by_json.or_else(|| fields.iter().position(|field| field.name == name))
}

/// Go's name of the type, for error messages.
fn name_of(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "bool",
        Kind::Int64 => "int64",
        Kind::Uint32 => "uint32",
        Kind::Uint64 => "uint64",
        Kind::Text => "string",
        Kind::Bytes => "bytes",
        Kind::Enum(_) => "enum",
        Kind::Message(_) => "message",
    }
}

/// Parses an integer, quoted or not.
fn integer<T: std::str::FromStr>(token: &Token<'_>) -> Option<T> {
    let number = match &token.kind {
        Is::Number => str::from_utf8(token.raw).ok()?,
        Is::Text(text) if text.trim() == text => number::leading(text)?,
        _ => return None,
    };
    number::digits(number)?.parse().ok()
}

/// Decodes base64 in the standard or the URL-safe alphabet, with or without padding or line
/// breaks.
fn bytes(text: &str) -> Option<Vec<u8>> {
    if text.contains(['\r', '\n']) {
        return bytes(&text.replace(['\r', '\n'], ""));
    }
    let alphabet: &Alphabet = if text.contains(['-', '_']) {
        &URL_SAFE
    } else {
        &STANDARD
    };
    let padding = match text.len() % 4 {
        0 => DecodePaddingMode::RequireCanonical,
        _ => DecodePaddingMode::RequireNone,
    };
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(padding);
    GeneralPurpose::new(alphabet, config).decode(text).ok()
}

/// Encodes a length as a varint that fills the reserved bytes.
fn wide_varint(length: usize) -> [u8; LENGTH_BYTES] {
    let mut rest = length;
    std::array::from_fn(|index| {
        let bits = (rest & 0x7f) as u8;
        rest >>= 7;
        let has_more = if index + 1 < LENGTH_BYTES { 0x80 } else { 0 };
        bits | has_more
    })
}

#[cfg(test)]
mod tests;
