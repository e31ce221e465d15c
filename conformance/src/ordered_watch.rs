//! A watch stream that checks the order of events. Every revision must arrive exactly once, in
//! ascending order.

use crate::tls::credentials::Credentials;
use crate::wire::Wire;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// The default window of HTTP/2. It limits how much unread data the client side buffers.
const WINDOW_BYTES: u32 = 65_535;

/// A watch stream that expects one event for each revision, in order.
pub struct OrderedWatch {
    answers: Streaming<pb::WatchResponse>,
    _requests: mpsc::Sender<pb::WatchRequest>,
    next_revision: i64,
    /// Number of events received so far.
    pub events: u64,
}

impl OrderedWatch {
    /// Watches a range from the next revision on. All writes to the server must be to this range,
    /// and each revision must change exactly one key.
    ///
    /// # Panics
    /// When the watch is not created.
    pub async fn open(mut watch: WatchClient<Wire>, key: &[u8], range_end: &[u8]) -> Self {
        let create = pb::WatchCreateRequest {
            key: key.to_vec().into(),
            range_end: range_end.to_vec().into(),
            ..Default::default()
        };
        let (requests, queue) = mpsc::channel(1);
        let request = pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        };
        requests
            .send(request)
            .await
            .expect("the channel has capacity");
        let answer = watch.watch(ReceiverStream::new(queue)).await;
        let mut answers = answer.expect("a stream is opened").into_inner();
        let created = answers.message().await.expect("the stream lives");
        let created = created.expect("a create is answered");
        assert!(created.created);
        let header = created.header.expect("an answer has a header");
        Self {
            answers,
            _requests: requests,
            next_revision: header.revision + 1,
            events: 0,
        }
    }

    /// Returns the next response, whose events must continue where the previous ones ended.
    ///
    /// # Panics
    /// When a revision is missing or repeated, or the stream ends.
    pub async fn next(&mut self) -> pb::WatchResponse {
        let answer = self.answers.message().await.expect("the stream lives");
        let answer = answer.expect("the stream goes on");
        assert!(!answer.canceled, "{}", answer.cancel_reason);
        for event in &answer.events {
            let kv = event.kv.as_ref().expect("an event has a key");
            assert_eq!(
                kv.mod_revision, self.next_revision,
                "each revision arrives once, in order"
            );
            self.next_revision += 1;
            self.events += 1;
        }
        answer
    }

    /// Reads and checks responses until `time` has elapsed.
    pub async fn read_for(&mut self, time: Duration) {
        let end = tokio::time::Instant::now() + time;
        // Cancelling `next` loses nothing, because the stream keeps a partly received message.
        while tokio::time::timeout_at(end, self.next()).await.is_ok() {}
    }
}

/// Returns a watch client on a connection with small flow-control windows, for watchers that stop
/// reading.
///
/// # Panics
/// When the connection fails.
pub async fn small_window_client(endpoint: &str) -> WatchClient<Wire> {
    let wire = small_window_wire(endpoint, &Credentials::default()).await;
    // When the watcher catches up, the events that it missed can arrive in a response of any size.
    WatchClient::new(wire.expect("the server listens")).max_decoding_message_size(1 << 30)
}

/// Opens a connection with small flow-control windows. Any kind of client can use it.
///
/// # Errors
/// When the connection fails.
pub async fn small_window_wire(
    endpoint: &str,
    credentials: &Credentials,
) -> Result<Wire, tonic::transport::Error> {
    let address = Wire::address(endpoint, credentials)
        .initial_connection_window_size(WINDOW_BYTES)
        .initial_stream_window_size(WINDOW_BYTES);
    Wire::connect(&address, credentials).await
}
