//! Converts test messages from JSON to protobuf or to the gateway's JSON. The input has plain text
//! in `bytes` fields, which is easier to read than the gateway's base64.

use super::DESCRIPTORS;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto};
use serde_json::{Map, Value};

/// Encodes a message as protobuf.
///
/// # Panics
/// When the message has no such field, or a value has the wrong type.
#[must_use]
pub fn encode(message: &str, text: &Value) -> Bytes {
    let mut bytes = Vec::new();
    for (field, value) in fields(message, text) {
        let values = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        for value in values {
            put(field, value, &mut bytes);
        }
    }
    bytes.into()
}

/// Converts a message to the JSON of the gateway, with base64 for `bytes` fields.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn for_gateway(message: &str, text: &Value) -> Value {
    let fields = fields(message, text).map(|(field, value)| {
        let one = |value: &Value| match (field.r#type(), value) {
            (Type::Bytes, Value::String(text)) => STANDARD.encode(text).into(),
            (Type::Message, value) => for_gateway(type_of(field), value),
            (_, value) => value.clone(),
        };
        let value = match value {
            Value::Array(values) => values.iter().map(one).collect(),
            value => one(value),
        };
        (field.name().to_owned(), value)
    });
    Value::Object(fields.collect::<Map<_, _>>())
}

fn fields<'a>(
    message: &str,
    text: &'a Value,
) -> impl Iterator<Item = (&'static FieldDescriptorProto, &'a Value)> {
    let descriptor = descriptor(message);
    let values = text.as_object().expect("a message is an object");
    values.iter().map(move |(name, value)| {
        let mut fields = descriptor.field.iter();
        let field = fields.find(|field| field.name() == name);
        let field = field.unwrap_or_else(|| panic!("{} has no {name}", descriptor.name()));
        (field, value)
    })
}

fn descriptor(message: &str) -> &'static DescriptorProto {
    let (package, name) = message.rsplit_once('.').expect("a message has a package");
    let files = DESCRIPTORS.file.iter();
    let mut messages = files
        .filter(|file| file.package() == package)
        .flat_map(|file| &file.message_type);
    let found = messages.find(|message| message.name() == name);
    found.unwrap_or_else(|| panic!("there is no message {package}.{name}"))
}

fn type_of(field: &FieldDescriptorProto) -> &str {
    field.type_name().trim_start_matches('.')
}

fn put(field: &FieldDescriptorProto, value: &Value, bytes: &mut Vec<u8>) {
    let number = u32::try_from(field.number()).expect("fields count from 1");
    let inner: Bytes = match value {
        Value::String(text) => text.clone().into(),
        Value::Object(_) => encode(type_of(field), value),
        Value::Bool(_) | Value::Number(_) => {
            encode_key(number, WireType::Varint, bytes);
            let signed = value
                .as_i64()
                .unwrap_or(i64::from(value == &Value::Bool(true)));
            // Protobuf encodes negative numbers as unsigned ones with the same bits.
            return encode_varint(signed as u64, bytes);
        }
        Value::Null | Value::Array(_) => panic!("{} can't be {value}", field.name()),
    };
    encode_key(number, WireType::LengthDelimited, bytes);
    encode_varint(inner.len() as u64, bytes);
    bytes.extend_from_slice(&inner);
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use serde_json::json;
    use sternpost_proto::etcdserverpb as pb;

    #[test]
    fn json_is_converted_to_protobuf_and_gateway_json() {
        let text =
            json!({"success": [{"request_put": {"key": "k", "lease": -1, "prev_kv": true}}]});
        let bytes = encode("etcdserverpb.TxnRequest", &text);
        let put = pb::PutRequest {
            key: "k".into(),
            lease: -1,
            prev_kv: true,
            ..Default::default()
        };
        let op = pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put)),
        };
        let txn = pb::TxnRequest::decode(bytes).unwrap();
        assert_eq!(txn.success, [op]);
        let gateway = for_gateway("etcdserverpb.TxnRequest", &text);
        assert_eq!(gateway["success"][0]["request_put"]["key"], "aw==");
    }
}
