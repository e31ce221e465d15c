//! Fuzz target: arbitrary bytes as requests and responses of the gateway.

use super::{translator::framed, values::JsonValues};
use crate::rpc::PREFIX_LEN;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};
use sternpost_proto::ROUTES;
use sternpost_protojson::{BufferQueue, Escapes, MessageId, Printer, Schema};

/// Larger than any fuzz input.
const MESSAGE_MAX: usize = 1 << 20;

/// The first byte selects the method. Any JSON that is accepted must survive a round trip through
/// its protobuf message. Printing arbitrary bytes as a response must not panic.
pub fn fuzz_json(data: &[u8]) {
    static SCHEMA: LazyLock<Arc<Schema>> = LazyLock::new(|| Arc::new(Schema::new(ROUTES)));
    let Some((&kind, data)) = data.split_first() else {
        return;
    };
    let Some((path, _)) = ROUTES.get(usize::from(kind)) else {
        return;
    };
    let route = SCHEMA.route(path).expect("the schema has every route");
    if let Ok(message) = framed(&SCHEMA, route.request, data) {
        let message = message.slice(PREFIX_LEN..);
        let json = printed(&SCHEMA, route.request, message).expect("parsed JSON is printable");
        let again = framed(&SCHEMA, route.request, json.as_bytes()).expect("printed JSON parses");
        let again = printed(&SCHEMA, route.request, again.slice(PREFIX_LEN..));
        assert_eq!(again.as_deref(), Some(&*json));
    }
    let _ = printed(&SCHEMA, route.answer, Bytes::copy_from_slice(data));
    let cut = usize::from(kind) % (data.len() + 1);
    let (first, second) = data.split_at(cut);
    assert_eq!(values(&[first, second]), values(&[data]), "cut at {cut}");
}

fn printed(schema: &Arc<Schema>, id: MessageId, message: Bytes) -> Option<String> {
    let mut pieces = BufferQueue::default();
    pieces.push(message);
    let mut printer = Printer::new(schema.clone(), id, pieces, Escapes::Json);
    let mut json = String::new();
    printer.print(&mut json, usize::MAX).ok()?.then_some(json)
}

/// Reads all JSON values of a body that arrives in these pieces.
fn values(pieces: &[&[u8]]) -> Vec<Result<Bytes, String>> {
    let pieces: Vec<_> = pieces
        .iter()
        .map(|piece| Ok::<_, Infallible>(Bytes::copy_from_slice(piece)))
        .collect();
    let mut values = JsonValues::new(Body::from_stream(stream::iter(pieces)), MESSAGE_MAX);
    let mut all = Vec::new();
    while let Some(value) = values.next().now_or_never().expect("the body is ready") {
        let is_refused = value.is_err();
        all.push(value.map_err(|status| status.message().to_owned()));
        if is_refused {
            break;
        }
    }
    all
}
