//! Asks etcd members for the member list, before a joining member has written anything.

use crate::link::{
    http::{CLUSTER_ID, Http, id_in},
    probe,
};
use anyhow::{Context as _, anyhow, bail};
use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal::{ClusterMember, MembersResponse, Node};
use sternpost_raft::{Identity, peer::Dial};
use tokio::time::{sleep, timeout};

/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two looks at the member lists, while a process waits to be added.
const ADDED_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Waits until a cluster with etcd members at `urls` lists a member that has `own_urls` and has never
/// started. Returns that member's identity.
pub async fn wait_until_added(
    dial: &Arc<dyn Dial>,
    urls: &[String],
    own_urls: &[String],
) -> Identity {
    let is_own = |node: &Node| {
        node.client_urls.is_empty() && node.peer_urls.iter().any(|url| own_urls.contains(url))
    };
    loop {
        sleep(ADDED_POLL_INTERVAL).await;
        let asked = urls.iter().map(|url| async move {
            let http = Http::new(dial.clone(), std::slice::from_ref(url), None);
            let (version, list) = timeout(ANSWER_TIMEOUT, ask(&http)).await.ok()?.ok()?;
            probe::check_version(&version, false).ok()?;
            let mut nodes = list.members.into_iter().filter_map(|it| it.node);
            Some(Identity {
                member_id: nodes.find(is_own)?.id,
                cluster_id: list.cluster_id,
            })
        });
        if let Some(identity) = join_all(asked).await.into_iter().flatten().next() {
            return identity;
        }
    }
}

/// Returns the longest member list that the servers at `urls` report: a member may not have applied
/// the addition yet. Fails if one of them runs an unsupported version.
pub async fn ask_for_members(
    dial: &Arc<dyn Dial>,
    urls: &[String],
) -> anyhow::Result<Option<MembersResponse>> {
    let asked = urls.iter().map(|url| async move {
        let http = Http::new(dial.clone(), std::slice::from_ref(url), None);
        (url, timeout(ANSWER_TIMEOUT, ask(&http)).await)
    });
    let mut lists = Vec::new();
    for (url, answer) in join_all(asked).await {
        match answer.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok((version, list)) => {
                let checked = probe::check_version(&version, false);
                checked.map_err(|why| anyhow!("can't join {url}: {why}"))?;
                lists.push(list);
            }
            Err(error) => tracing::warn!(address = url, %error, "failed to get cluster response"),
        }
    }
    Ok(lists.into_iter().max_by_key(|list| list.members.len()))
}

async fn ask(http: &Http) -> anyhow::Result<(String, MembersResponse)> {
    // Outside of mixed mode, Sternpost serves the other two routes too.
    let probed = http.get("/raft/probing").await?;
    if !probed.status.is_success() {
        bail!(probed.describe());
    }
    let (version, answer) = (probe::version(http).await?, http.get("/members").await?);
    let members = answer.members()?.into_iter().map(|member| ClusterMember {
        is_learner: member.is_learner,
        node: Some(Node {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls.unwrap_or_default(),
            client_urls: member.client_urls.unwrap_or_default(),
            joining: false,
        }),
    });
    let list = MembersResponse {
        cluster_id: id_in(&answer.headers, CLUSTER_ID).context("the response has no cluster ID")?,
        members: members.collect(),
        is_mixed: true,
        ..MembersResponse::default()
    };
    Ok((version, list))
}
