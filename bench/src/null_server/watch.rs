//! The null server's watch streams. Every watch receives the same event after each put.

use super::{HEADER, framed};
use bytes::Bytes;
use h2::{RecvStream, SendStream};
use sternpost_proto::{etcdserverpb as pb, mvccpb};
use tokio::sync::broadcast::Receiver;

/// The number of puts by which a stream may lag.
pub const BACKLOG: usize = 1024;

/// Serves a stream. Each DATA frame counts as one request to create a watch, because etcd's client
/// waits for the response before it sends the next request.
pub async fn serve(
    mut requests: RecvStream,
    mut responses: SendStream<Bytes>,
    mut puts: Receiver<()>,
) -> Result<(), h2::Error> {
    // One encoded response for each watch of the stream.
    let (mut events, mut watch_id) = (Bytes::new(), 0);
    loop {
        tokio::select! {
            data = requests.data() => {
                let Some(data) = data else { return Ok(()) };
                let _ = requests.flow_control().release_capacity(data?.len());
                responses.send_data(response(watch_id, None), false)?;
                events = [events, response(watch_id, Some(event()))].concat().into();
                watch_id += 1;
            }
            put = puts.recv() => {
                put.expect("the stream keeps up");
                responses.send_data(events.clone(), false)?;
            }
        }
    }
}

/// A response with an event, or else one that confirms a new watch.
fn response(watch_id: i64, event: Option<mvccpb::Event>) -> Bytes {
    framed(&pb::WatchResponse {
        header: Some(HEADER),
        watch_id,
        created: event.is_none(),
        events: event.into_iter().collect(),
        ..Default::default()
    })
}

/// An event of the size that the workload `watch-lat` causes.
fn event() -> mvccpb::Event {
    mvccpb::Event {
        kv: Some(mvccpb::KeyValue {
            key: vec![1; 8].into(),
            value: vec![1; 64].into(),
            create_revision: 2,
            mod_revision: HEADER.revision,
            version: 1,
            lease: 0,
        }),
        ..Default::default()
    }
}
