//! The limits of a watch stream. `encode` sizes responses by them, and `delivery` sizes queues.

/// Limits for the queue and the responses of a stream. They are exceeded to complete a revision.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The size at which a queue is full while memory is tight.
    pub queue_bytes: usize,
    /// While memory is ample, a queue is full when it has this size and `long_queue_revisions`.
    pub long_queue_bytes: usize,
    /// See `long_queue_bytes`.
    pub long_queue_revisions: u64,
    /// The size up to which several revisions share a response.
    pub merged_bytes: usize,
    /// The size at which responses are split, for watches with `fragment`.
    pub fragment_bytes: usize,
}

impl Limits {
    /// The production limits. etcd buffers 130 responses of any size for a stream, and gRPC clients
    /// refuse messages above 4 MiB by default.
    pub const fn new(fragment_bytes: usize) -> Self {
        Self {
            queue_bytes: 1 << 20,
            long_queue_bytes: 32 << 20,
            long_queue_revisions: 160,
            merged_bytes: 1 << 20,
            fragment_bytes,
        }
    }
}
