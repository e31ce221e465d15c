//! `/metrics`: updates the gauges that mirror the state of the node, then prints all metrics.

use super::reply;
use crate::services::Services;
use axum::{body::Body, extract::State};
use flate2::{Compression, write::GzEncoder};
use http::{
    HeaderMap, HeaderValue, Response, StatusCode,
    header::{ACCEPT_ENCODING, CONTENT_ENCODING},
};
use std::{
    io::{self, Write as _},
    sync::Arc,
};
use sternpost_inspect::rules::kind_name;
use sternpost_metrics::CONTENT_TYPE;
use sternpost_process::text::escape;

/// Serves a scrape. As in etcd, any HTTP method is accepted. The page has thousands of lines, so it
/// is generated on a blocking thread and not on the RPC thread.
pub async fn metrics(State(services): State<Arc<Services>>, headers: HeaderMap) -> Response<Body> {
    let use_gzip = wants_gzip(&headers);
    let page = move || {
        let text = metrics_page(&services);
        if use_gzip {
            gzip(&text)
        } else {
            Ok(text.into_bytes())
        }
    };
    let page = match tokio::task::spawn_blocking(page).await {
        Ok(Ok(page)) => page,
        // Generating the page fails only during shutdown.
        _ => return reply::text(StatusCode::SERVICE_UNAVAILABLE, "server is shutting down\n"),
    };
    let kind = HeaderValue::from_static(CONTENT_TYPE);
    let mut response = reply::with_type(StatusCode::OK, kind, page);
    if use_gzip {
        let gzip = HeaderValue::from_static("gzip");
        response.headers_mut().insert(CONTENT_ENCODING, gzip);
    }
    response
}

/// All metrics as text.
pub fn metrics_page(services: &Services) -> String {
    services.member.metrics.text(|| update_gauges(services))
}

/// Whether the client prefers a compressed page, by the rules of Prometheus' Go library.
fn wants_gzip(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(ACCEPT_ENCODING).iter();
    let lists = lists.filter_map(|list| list.to_str().ok());
    let listed: Vec<_> = lists
        .flat_map(|list| list.split(',').map_while(coding))
        .collect();
    let weight = |name: &str| {
        let weights = listed
            .iter()
            .filter(|(listed, _)| [name, "*"].contains(listed));
        weights.map(|(_, weight)| *weight).fold(0., f64::max)
    };
    weight("gzip") > weight("identity")
}

/// Parses a content coding and its weight. If the coding is malformed, the caller ignores the rest
/// of the list.
fn coding(listed: &str) -> Option<(&str, f64)> {
    let (name, weight) = match listed.split_once(';') {
        Some((name, weight)) => (name, weight.trim().strip_prefix("q=")?),
        None => (listed, "1"),
    };
    let weight = weight
        .starts_with(['0', '1'])
        .then(|| weight.parse().ok())??;
    Some((name.trim(), weight))
}

fn gzip(text: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Updates the gauges that mirror the node's state.
fn update_gauges(services: &Services) {
    let member = &services.member;
    let (server, mvcc) = (&member.metrics.server, &member.metrics.mvcc);
    let status = member.node.status();
    let identity = member.node.identity();
    server
        .has_leader
        .set(i64::from(status.leadership.leader.is_some()));
    server.is_leader.set(i64::from(
        status.leadership.leader == Some(identity.member_id),
    ));
    server.is_learner.set(i64::from(status.is_learner));
    server
        .is_stuck
        .set(i64::from(member.node.stuck().is_some()));
    server
        .proposals_committed
        .set(signed(status.committed_index));
    server.proposals_applied.set(signed(status.applied_index));

    let view = member.node.reads().view();
    mvcc.current_revision.set(view.revision());
    mvcc.compact_revision.set(view.compact_revision());
    mvcc.keys_total.set(view.keys_total());
    server.auth_revision.set(signed(view.auth().revision()));
    server.cluster_version.reset();
    if let Some(version) = view.cluster_version() {
        let short = version.rsplit_once('.').map_or(version, |(short, _)| short);
        server.cluster_version.with_label_values(&[short]).set(1);
    }
    member.usage.iter().for_each(|usage| usage.update_gauges());
    mirror_members(services);
    mirror_memory(services);
    server.prefix_quotas.reset();
    for (rule, used) in view.limits().quotas() {
        let percent = used.saturating_mul(100).checked_div(rule.limit);
        let prefix = member.config.sternpost_usage.then(|| escape(&rule.prefix));
        let labels = [&prefix.unwrap_or_default(), kind_name(rule.kind())];
        // Several rules may have the same labels.
        let gauge = server.prefix_quotas.with_label_values(&labels);
        gauge.set(gauge.get().max(signed(percent.unwrap_or(100))));
    }
    server.alarms.reset();
    for alarm in view.alarms() {
        let member_id = format!("{:x}", alarm.member_id);
        server
            .alarms
            .with_label_values(&[member_id.as_str(), alarm.alarm().as_str_name()])
            .set(1);
    }

    let sizes = member.node.reads().sizes();
    mvcc.db_total_size.set(signed(sizes.db_reported_bytes));
    mvcc.db_total_size_in_use.set(signed(sizes.db_in_use_bytes));
    mvcc.db_open_read_transactions
        .set(signed(sizes.pinned_views));
    mvcc.current_copy_size.set(signed(sizes.current_copy_bytes));
    mvcc.disk_size.set(signed(sizes.disk_bytes));
}

fn mirror_memory(services: &Services) {
    let (member, server) = (&services.member, &services.member.metrics.server);
    let pool = ("pool", member.memory.used() as u64);
    for (part, bytes) in member.node.memory_use().into_iter().chain([pool]) {
        server.memory.with_label_values(&[part]).set(signed(bytes));
    }
    server
        .memory_limit
        .set(signed(member.memory_shares().limit));
}

/// Updates the gauges for each member.
fn mirror_members(services: &Services) {
    let member = &services.member;
    let (server, identity) = (&member.metrics.server, member.node.identity());
    server.known_peers.reset();
    let local = format!("{:x}", identity.member_id);
    for (id, record) in member.node.reads().view().members() {
        let remote = format!("{:x}", id.0);
        let peer = server
            .known_peers
            .with_label_values(&[local.as_str(), &remote]);
        peer.set(1);
        let (sent, received) = member.metrics.traffic.take(id.0, &record.peer_urls);
        if id.0 != identity.member_id {
            let peers = &member.metrics.peers;
            peers.sent_bytes.with_label_values(&[&remote]).inc_by(sent);
            let from = peers.received_bytes.with_label_values(&[&remote]);
            from.inc_by(received);
        }
    }
    let lags = &member.metrics.peers.learner_lag;
    lags.reset();
    for (id, lag) in services.prober.learner_lags() {
        let learner = lags.with_label_values(&[&format!("{id:x}")]);
        learner.set(lag.as_secs().cast_signed());
    }
    let active = &member.metrics.peers.active;
    active.reset();
    for (id, is_active) in services.prober.probes.active() {
        let remote = format!("{id:x}");
        let peer = active.with_label_values(&[local.as_str(), &remote]);
        peer.set(i64::from(is_active));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_compressed_for_clients_that_prefer_it() {
        for (accepted, is_wanted) in [
            ("gzip", true),
            ("deflate, gzip;q=1", true),
            ("gzip ; q=0.1", true),
            ("*;q=0.5, gzip", true),
            ("identity;q=0, gzip;q=0.001", true),
            ("", false),
            ("br", false),
            ("gzip;q=0", false),
            ("gzip;q=0.000", false),
            ("gzip;q=2", false),
            ("gzip, identity", false),
            ("*", false),
            ("br;x=1, gzip", false),
        ] {
            let value = HeaderValue::from_static(accepted);
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, value)]);
            assert_eq!(wants_gzip(&headers), is_wanted, "{accepted}");
        }
    }
}
