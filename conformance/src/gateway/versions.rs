//! Compares JSON responses with those of any version of etcd. The permitted differences are rows of
//! the table "etcd's versions" in docs/reference/compat.md.

use super::GatewayResponse;
use crate::differential::versions::is_about_missing_data;
use crate::target::Target;
use serde_json::Value;

/// The last version with grpc-gateway 1.
const OLD_GATEWAY: u64 = 5;

/// Sends a request to etcd 3.`minor` and then to Sternpost. Returns Sternpost's and etcd's response
/// without the permitted differences, or `None` if the request can't be compared.
pub fn exchange(
    [ours, theirs]: &[Target; 2],
    minor: u64,
    (path, body): (&str, &str),
    send: impl Fn(&Target) -> GatewayResponse,
) -> Option<[GatewayResponse; 2]> {
    if is_skipped(minor, path, body) {
        return None;
    }
    let mut expected = send(theirs);
    if is_stricter_syntax(minor, &expected) {
        return None;
    }
    let mut found = send(ours);
    let texts = [message(&found), message(&expected)];
    if minor < 7 && texts[0] != texts[1] && texts.into_iter().all(is_about_missing_data) {
        return None;
    }
    if minor <= OLD_GATEWAY {
        remove(&mut found.body, &["hash_revision"]);
        if let Some(error) = found.body.get_mut("error") {
            remove(error, &["code"]);
        }
        found
            .headers
            .retain(|(name, _)| expected.headers.iter().any(|it| it.0 == *name));
    } else {
        remove_older_fields(&mut found.body);
    }
    if minor == 4 && expected.status == 412 {
        expected.status = 400;
    }
    if minor == 7 && (body.contains("keys_only") || body.contains("keysOnly")) {
        remove(&mut found.body, &["lease"]);
        remove(&mut expected.body, &["lease"]);
    }
    Some([found, expected])
}

/// Removes the fields of an error that only etcd 3.4 and 3.5 have.
pub fn remove_older_fields(body: &mut Value) {
    match body.get_mut("error") {
        Some(Value::String(_)) => remove(body, &["error"]),
        Some(error) => remove(error, &["grpc_code", "http_code", "http_status"]),
        None => {}
    }
}

fn is_skipped(minor: u64, path: &str, body: &str) -> bool {
    if minor > OLD_GATEWAY {
        return false;
    }
    let first = serde_json::Deserializer::from_str(body)
        .into_iter::<Value>()
        .next();
    let request = first.and_then(Result::ok).unwrap_or_default();
    let is_empty = |text: &Value| text.as_str().is_none_or(str::is_empty);
    let differs_in_3_4 = match path {
        // etcd 3.4 lacks these fields, and ignores even invalid values.
        _ if request["linearizable"].is_string() || request["hashedPassword"].is_number() => true,
        "/v3/auth/status" | "/v3/maintenance/hashkv" => true,
        "/v3/kv/txn" => any_field(&request, has_ambiguous_oneof),
        "/v3/auth/role/grant" => is_empty(&request["perm"]["key"]) || body.contains("range"),
        "/v3/auth/user/changepw" => is_empty(&request["password"]),
        _ => false,
    };
    let has_lone_surrogate = body.replace(r"\ud83d\ude00", "").contains(r"\ud");
    let has_padded_number = body
        .split('"')
        .any(|it| it != it.trim() && it.trim().parse::<i64>().is_ok());
    has_lone_surrogate
        || has_padded_number
        || any_field(&request, |name, it| {
            name.starts_with("sort") && it.as_u64() > Some(4)
        })
        || minor == 4 && differs_in_3_4
}

/// Whether an item of a transaction's list sets several fields of a oneof. etcd 3.4 takes any of them.
fn has_ambiguous_oneof(_name: &str, list: &Value) -> bool {
    let starts = ["request", "version", "create", "mod", "value", "lease"];
    let is_choice = |name: &&String| starts.iter().any(|it| name.starts_with(it));
    let items = list.as_array().into_iter().flatten();
    items
        .filter_map(Value::as_object)
        .any(|it| it.keys().filter(is_choice).count() > 1)
}

fn any_field(value: &Value, matches: fn(&str, &Value) -> bool) -> bool {
    match value {
        Value::Object(fields) => fields
            .iter()
            .any(|(name, it)| matches(name, it) || any_field(it, matches)),
        Value::Array(items) => items.iter().any(|it| any_field(it, matches)),
        _ => false,
    }
}

/// Whether etcd's parser has refused a request that another version's parser may accept.
fn is_stricter_syntax(minor: u64, response: &GatewayResponse) -> bool {
    let texts: &[&str] = match minor {
        ..=OLD_GATEWAY => &[
            "json: cannot unmarshal",
            "illegal base64",
            "unknown value",
            "invalid character",
            // For an empty string in place of a number.
            "unexpected end of JSON input",
        ],
        _ => &["is already set", "unexpected token null"],
    };
    texts.iter().any(|it| message(response).contains(it))
}

fn message(response: &GatewayResponse) -> &str {
    response.body["message"].as_str().unwrap_or_default()
}

/// Removes these fields at every depth.
fn remove(value: &mut Value, names: &[&str]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            fields.values_mut().for_each(|it| remove(it, names));
        }
        Value::Array(items) => items.iter_mut().for_each(|it| remove(it, names)),
        _ => {}
    }
}
