//! Masks values in JSON responses that differ between any two servers.

use serde::de::IgnoredAny;
use serde_json::Value;
use tonic::Code;

/// Fields with ids, terms, sizes, tokens and URLs of a server.
const SERVER_SPECIFIC: [&str; 14] = [
    "cluster_id",
    "member_id",
    "memberID",
    "raft_term",
    "raftTerm",
    "raftIndex",
    "raftAppliedIndex",
    "leader",
    "dbSize",
    "dbSizeInUse",
    "hash",
    "token",
    "peerURLs",
    "clientURLs",
];
/// The field that holds a lease's remaining TTL. It is masked because the two servers are asked at
/// slightly different times.
const TIME_LEFT: &str = "TTL";
/// The largest lease id that tests choose. Larger ids were chosen by a server.
const CHOSEN_MAX: i128 = 1000;
/// Lists whose order etcd leaves undefined.
const SETS: [&str; 2] = ["leases", "keys"];

/// Replaces the server-specific values in a response with placeholders.
pub fn mask(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| {
                let value = field(&name, value);
                (name, value)
            });
            Value::Object(fields.collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(mask).collect()),
        // Go's protobuf library writes either a regular or a non-breaking space, depending on the
        // build.
        Value::String(text) => Value::String(text.replace('\u{a0}', " ")),
        other => other,
    }
}

/// Whether the first value of a request's body is not valid JSON.
pub fn has_syntax_error(request: &str) -> bool {
    let mut values = serde_json::Deserializer::from_str(request).into_iter::<IgnoredAny>();
    values.next().is_some_and(|first| first.is_err())
}

/// Keeps only the code of a syntax error, because etcd's words depend on the Go that built it.
pub fn mask_wording(response: &mut Value) {
    if response["code"] == Code::InvalidArgument as i32 {
        for name in ["message", "error"] {
            if let Some(text) = response.get_mut(name) {
                *text = "a syntax error".into();
            }
        }
    }
}

fn field(name: &str, value: Value) -> Value {
    let number = value.as_str().and_then(|text| text.parse::<i128>().ok());
    if SERVER_SPECIFIC.contains(&name) && !value.is_object() {
        return "own".into();
    }
    if name == TIME_LEFT && number.is_some_and(|left| left > 0) {
        return "time left".into();
    }
    if name == "ID" && number.is_some_and(|id| id > CHOSEN_MAX) {
        return "chosen by the server".into();
    }
    match mask(value) {
        Value::Array(mut items) if SETS.contains(&name) => {
            items.sort_by_key(Value::to_string);
            Value::Array(items)
        }
        masked => masked,
    }
}
