//! The loads. Each is a fixed amount of work, and ends at its first error.

use super::client::{Served, Tenant, WatchStream, get, put, watch};
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use http_body_util::BodyExt as _;
use std::time::Duration;
use sternpost_conformance::wire::Wire;
use sternpost_conformance::work::raw::framed;
use sternpost_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use sternpost_proto::etcdserverpb::{self as pb, kv_client::KvClient, request_op::Request};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{body::Body, codegen::http};
use tower::ServiceExt as _;

#[derive(Clone, Copy, Debug)]
pub enum Load {
    Burst(Burst),
    /// Watches are idle for the pause, and then one on each stream gets an event. `streams` counts
    /// for each connection, and `watches` for each stream.
    Watches {
        connections: usize,
        streams: usize,
        watches: usize,
        pause: Duration,
    },
    /// All readers list the data at once, and start to read after the pause.
    Lists {
        data: Data,
        readers: usize,
        pause: Duration,
    },
    /// The data is written under watchers, which start to read after the pause.
    Events {
        data: Data,
        watchers: usize,
        pause: Duration,
    },
    /// The data is deleted at once under such watchers, which get the previous values.
    Deletion {
        data: Data,
        watchers: usize,
        pause: Duration,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Data {
    pub keys: usize,
    pub value_bytes: usize,
}

/// A call for each key, all at once. Meanwhile, the first connection adds watches to a stream.
#[derive(Clone, Copy, Debug)]
pub struct Burst {
    pub call: Call,
    pub data: Data,
    pub connections: usize,
}

#[derive(Clone, Copy, Debug)]
pub enum Call {
    Put,
    /// A put that returns the previous value.
    Swap,
    /// Kubernetes' transaction: compare, put, else get.
    Update,
    Get,
}

impl Load {
    pub async fn run(self, tenant: &Tenant) -> Served {
        let wire = tenant.connect().await?;
        match self {
            Self::Burst(burst) => burst.run(tenant, wire).await,
            Self::Watches {
                connections,
                streams,
                watches,
                pause,
            } => {
                let opening = stream::iter(0..connections).map(async |_| {
                    let wire = tenant.connect().await?;
                    try_join_all((0..streams).map(|_| watch_keys(tenant, &wire, watches))).await
                });
                let streams: Vec<_> = opening.buffer_unordered(16).try_concat().await?;
                sleep(pause).await;
                KvClient::new(wire).put(put(tenant.key(0), 1000)).await?;
                resume(tenant, streams, 1).await
            }
            Self::Lists {
                data,
                readers,
                pause,
            } => {
                data.write(tenant, &wire).await?;
                let resumed = Instant::now() + pause;
                let lists = (0..readers).map(|_| data.list(tenant, resumed));
                try_join_all(lists).await.map(drop)
            }
            Self::Events {
                data,
                watchers,
                pause,
            } => {
                let streams = try_join_all((0..watchers).map(|_| watch_prefix(tenant))).await?;
                data.write(tenant, &wire).await?;
                sleep(pause).await;
                resume(tenant, streams, data.keys).await
            }
            Self::Deletion {
                data,
                watchers,
                pause,
            } => {
                data.write(tenant, &wire).await?;
                let streams = try_join_all((0..watchers).map(|_| watch_prefix(tenant))).await?;
                let [key, range_end] = tenant.prefix();
                let deletion = pb::DeleteRangeRequest {
                    key,
                    range_end,
                    prev_kv: false,
                };
                KvClient::new(wire).delete_range(deletion).await?;
                sleep(pause).await;
                resume(tenant, streams, data.keys).await
            }
        }
    }
}

impl Data {
    /// Overwrites nothing, and has at most 2 MB in flight.
    async fn write(self, tenant: &Tenant, wire: &Wire) -> Served {
        let puts = (0..self.keys).map(|nth| put(tenant.key(nth), self.value_bytes));
        let operations = stream::iter(puts.map(|it| operation(Request::RequestPut(it))));
        let batches = operations.chunks((1_000_000 / self.value_bytes).clamp(1, 128));
        let writes = batches.map(async |success| {
            let txn = pb::TxnRequest {
                success,
                ..Default::default()
            };
            KvClient::new(wire.clone()).txn(txn).await.map(drop)
        });
        Ok(writes.buffer_unordered(2).try_collect::<()>().await?)
    }

    /// A typed client can't pause within a response.
    async fn list(self, tenant: &Tenant, resumed: Instant) -> Served {
        let [key, range_end] = tenant.prefix();
        let message = framed(&pb::RangeRequest {
            range_end,
            ..get(key)
        });
        let request =
            http::Request::post(format!("http://{}/etcdserverpb.KV/Range", tenant.endpoint))
                .header("content-type", "application/grpc")
                .body(Body::new(http_body_util::Full::new(message)))?;
        let wire = tenant.connect().await?;
        let mut response = wire.clone().oneshot(request).await?;
        sleep_until(resumed).await;
        let mut bytes = 0;
        while let Some(frame) = response.frame().await {
            bytes += frame?.data_ref().map_or(0, bytes::Bytes::len);
        }
        if bytes < self.keys * self.value_bytes {
            let status = tonic::Status::from_header_map(response.headers());
            return Err(format!("a list ended after {bytes} bytes: {status:?}").into());
        }
        Ok(())
    }
}

impl Burst {
    async fn run(self, tenant: &Tenant, first: Wire) -> Served {
        if matches!(self.call, Call::Get | Call::Swap) {
            self.data.write(tenant, &first).await?;
        }
        let mut stream = WatchStream::open(&first, watch("idle".into())).await?;
        let mut wires = vec![first];
        wires.extend(try_join_all((1..self.connections).map(|_| tenant.connect())).await?);
        let calls =
            (0..self.data.keys).map(|nth| self.send(tenant, &wires[nth % wires.len()], nth));
        let watching = async {
            loop {
                sleep(Duration::from_millis(20)).await;
                stream.add("idle".into());
                stream.next().await?;
            }
        };
        tokio::select! {
            result = try_join_all(calls) => result.map(drop),
            failure = watching => failure,
        }
    }

    async fn send(self, tenant: &Tenant, wire: &Wire, nth: usize) -> Served {
        let (mut kv, key) = (KvClient::new(wire.clone()), tenant.key(nth));
        let put = put(key.clone(), self.data.value_bytes);
        match self.call {
            Call::Put => drop(kv.put(put).await?),
            Call::Swap => drop(
                kv.put(pb::PutRequest {
                    prev_kv: true,
                    ..put
                })
                .await?,
            ),
            Call::Update => drop(kv.txn(update(put)).await?),
            Call::Get => drop(kv.range(get(key)).await?),
        }
        Ok(())
    }
}

fn update(put: pb::PutRequest) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: vec![pb::Compare {
            key: put.key.clone(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(0)),
            ..Default::default()
        }],
        failure: vec![operation(Request::RequestRange(get(put.key.clone())))],
        success: vec![operation(Request::RequestPut(put))],
    }
}

fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

async fn watch_keys(tenant: &Tenant, wire: &Wire, keys: usize) -> Served<WatchStream> {
    let mut stream = WatchStream::open(wire, watch(tenant.key(0))).await?;
    (1..keys).for_each(|nth| stream.add(tenant.key(nth)));
    for _ in 1..keys {
        stream.next().await?;
    }
    Ok(stream)
}

async fn watch_prefix(tenant: &Tenant) -> Served<WatchStream> {
    let [key, range_end] = tenant.prefix();
    let request = pb::WatchCreateRequest {
        range_end,
        prev_kv: true,
        ..watch(key)
    };
    WatchStream::open(&tenant.connect().await?, request).await
}

/// A calm client is served while the streams are still unread, and then each gets all its events.
async fn resume(tenant: &Tenant, mut streams: Vec<WatchStream>, events: usize) -> Served {
    tenant.visit().await?;
    try_join_all(streams.iter_mut().map(|it| it.receive(events)))
        .await
        .map(drop)
}
