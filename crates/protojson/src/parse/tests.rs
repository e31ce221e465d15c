//! Tests accepted requests and the errors for invalid ones.

use super::*;
use prost::Message;
use sternpost_proto::{ROUTES, etcdserverpb as pb, v3electionpb};

fn read<M: Message + Default>(path: &str, json: &str) -> Result<M, String> {
    let schema = Schema::new(ROUTES);
    let mut bytes = Vec::new();
    let request = schema.route(path).unwrap().request;
    parse(&schema, request, json.as_bytes(), &mut bytes).map_err(|refusal| refusal.0)?;
    Ok(M::decode(bytes.as_slice()).unwrap())
}

#[test]
fn both_field_names_are_accepted_and_unknown_ones_ignored() {
    let json = r#"{"key":"YQ==","rangeEnd":"Yg","sort_order":"DESCEND","sortTarget":3,
        "new":{"x":[{}, "}"]},"limit":"12","revision":1.5e1,"serializable":true,"keys_only":null,
        "max_mod_revision":"-3","min_mod_revision":0}"#;
    let expected = pb::RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        sort_order: 2,
        sort_target: 3,
        limit: 12,
        revision: 15,
        serializable: true,
        max_mod_revision: -3,
        ..Default::default()
    };
    assert_eq!(read("/v3/kv/range", json), Ok(expected));
    assert_eq!(read("/v3/kv/range", "{}"), Ok(pb::RangeRequest::default()));
}

#[test]
fn messages_nest_and_oneofs_keep_zero_values() {
    let json = r#"{"compare":[{"target":"VERSION","key":"YQ==","version":0}],
        "success":[{"requestPut":{"key":"YQ=="}},{"request_txn":{"failure":[{"request_range":{}}]}}]}"#;
    let txn: pb::TxnRequest = read("/v3/kv/txn", json).unwrap();
    let version = pb::compare::TargetUnion::Version(0);
    assert_eq!(txn.compare[0].target_union, Some(version));
    assert_eq!(txn.success.len(), 2);
    let Some(pb::request_op::Request::RequestTxn(inner)) = &txn.success[1].request else {
        panic!("a transaction");
    };
    assert!(inner.failure[0].request.is_some());
    let json = r#"{"createRequest":{"filters":["NOPUT","LATER",1]}}"#;
    let watch: pb::WatchRequest = read("/v3/watch", json).unwrap();
    let Some(pb::watch_request::RequestUnion::CreateRequest(create)) = watch.request_union else {
        panic!("a watch");
    };
    assert_eq!(create.filters, [0, 1]);
}

#[test]
fn both_base64_alphabets_are_accepted() {
    let key =
        |text: &str| read::<pb::RangeRequest>("/v3/kv/range", &format!("{{\"key\":{text:?}}}"));
    for text in ["+/8=", "-_8=", "+/8", "-_8", "+/\n8=\r\n\n"] {
        assert_eq!(key(text).unwrap().key.as_ref(), [0xfb, 0xff], "{text:?}");
    }
    for text in ["+_8=", "YQ=", "Y", "YQ==YQ==", "?"] {
        let refused = format!("proto: (line 1:8): invalid value for bytes field key: {text:?}");
        assert_eq!(key(text), Err(refused));
    }
}

#[test]
fn error_messages_match_go() {
    for (path, json, refusal) in [
        (
            "/v3/kv/range",
            r#"{"key":[256]}"#,
            "(line 1:8): invalid value for bytes field key: [",
        ),
        (
            "/v3/kv/range",
            "[]",
            "syntax error (line 1:1): unexpected token [",
        ),
        (
            "/v3/kv/range",
            r#"{"limit":"x"}"#,
            r#"(line 1:10): invalid value for int64 field limit: "x""#,
        ),
        (
            "/v3/kv/range",
            r#"{"limit":9223372036854775808}"#,
            "(line 1:10): invalid value for int64 field limit: 9223372036854775808",
        ),
        (
            "/v3/kv/range",
            "{\n \"rangeEnd\":{}}",
            "(line 2:13): invalid value for bytes field rangeEnd: {",
        ),
        (
            "/v3/kv/range",
            r#"{"range_end":"","rangeEnd":""}"#,
            r#"(line 1:17): duplicate field "rangeEnd""#,
        ),
        (
            "/v3/kv/txn",
            r#"{"compare":{}}"#,
            "syntax error (line 1:12): unexpected token {",
        ),
    ] {
        let refused = read::<pb::TxnRequest>(path, json);
        assert_eq!(refused, Err(format!("proto: {refusal}")), "{json}");
    }
    let open = r#"{"success":[{"request_txn":"#;
    let deep = format!("{}{{}}{}", open.repeat(200), "}]}".repeat(200));
    let refused = read::<pb::TxnRequest>("/v3/kv/txn", &deep);
    assert_eq!(
        refused,
        Err("proto: exceeded max recursion depth".to_owned())
    );
}

#[test]
fn an_empty_nested_message_counts_as_present() {
    let resign = read::<v3electionpb::ResignRequest>("/v3/election/resign", r#"{"leader":{}}"#);
    assert_eq!(
        resign.unwrap().leader,
        Some(v3electionpb::LeaderKey::default())
    );
}

#[test]
fn requests_for_etcd_3_5_keep_their_meaning() {
    assert_eq!(read("/v3/kv/txn", "null"), Ok(pb::TxnRequest::default()));
    let compare = |json: &str| {
        read::<pb::TxnRequest>("/v3/kv/txn", &format!(r#"{{"compare":[{json}]}}"#)).unwrap()
    };
    for (old, new) in [
        ("null", "{}"),
        (r#"{"key":"YQ==\n"}"#, r#"{"key":"YQ=="}"#),
        (r#"{"key":"YWJj\r\nYQ=="}"#, r#"{"key":"YWJjYQ=="}"#),
        (r#"{"key":[97,255]}"#, r#"{"key":"Yf8="}"#),
        (r#"{"version":1,"lease":0}"#, r#"{"lease":0}"#),
        (r#"{"lease":0,"version":1}"#, r#"{"lease":0}"#),
        (r#"{"lease":null,"version":1}"#, r#"{"version":1}"#),
    ] {
        assert_eq!(compare(old), compare(new), "{old}");
    }
}
