//! The first start of a member that was added to a running cluster
//! (`--initial-cluster-state=existing`).
//!
//! The member fetches the member list from the members in `--initial-cluster`. To learn its own ID,
//! it looks for the entry that has its peer URLs.

use super::{
    first::{already_started, check_duplicates, local, peer_urls_of_others},
    ids::{self, InitialMember},
    member_list::{self, AskEtcd},
    urls::same_urls,
};
use anyhow::{Context as _, anyhow, bail};
use std::{fmt::Write as _, time::Duration};
use sternpost_config::Config;
use sternpost_proto::internal::{ClusterMember, MembersResponse, Node};
use sternpost_raft::{Bootstrap, Identity, peer::GrpcTransport};

/// How long to wait for a response from a member in `--initial-cluster`, as in etcd.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const ADVICE: &str = "this member has no data and can't join: check that its volume is mounted; for a new member, \
    start the others, run `etcdctl member add`, and use the settings that it prints and the others' --max-learners";

const NO_ANSWER: &str = "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs";

/// Fetches the member list from one of the members in `--initial-cluster`, and checks that the list
/// matches that flag. Also returns whether the cluster may have etcd members.
pub fn existing_cluster(
    config: &Config,
    members: &GrpcTransport,
    ask_etcd: AskEtcd<'_>,
) -> anyhow::Result<(Bootstrap, bool)> {
    let listed = listed(config)?;
    let others = peer_urls_of_others(config, &listed);
    let running = match member_list::fetch_first(members, &others, FETCH_TIMEOUT) {
        Ok(running) => running,
        Err(errors) if errors.iter().any(member_list::may_be_etcd) => {
            ask_etcd(&others)?.context(NO_ANSWER)?
        }
        Err(_) => bail!(NO_ANSWER),
    };
    Ok((identify(config, &listed, &running)?, running.is_mixed))
}

/// Returns the members in `--initial-cluster`. Fails if this member is not among them.
pub(super) fn listed(config: &Config) -> anyhow::Result<Vec<InitialMember>> {
    let (listed, _) = ids::initial_members(&config.initial_cluster, &config.initial_cluster_token);
    local(config, &listed)?;
    check_duplicates(config)?;
    Ok(listed)
}

/// Finds this member's identity in the running cluster's member list.
fn identify(
    config: &Config,
    listed: &[InitialMember],
    running: &MembersResponse,
) -> anyhow::Result<Bootstrap> {
    let own = matching(config, listed, running)
        .map_err(|why| anyhow!("error validating peerURLs {}: {why}", etcd_format(running)))?;
    let learners = running.members.iter().filter(|member| member.is_learner);
    if learners.count() as u64 > config.max_learners {
        bail!("too many learner members in cluster");
    }
    if !own.client_urls.is_empty() {
        return Err(already_started(config, own.id));
    }
    Ok(Bootstrap::Join {
        identity: Identity {
            member_id: own.id,
            cluster_id: running.cluster_id,
        },
    })
}

/// Finds this member among the running cluster's members. Every running member must appear in
/// `--initial-cluster` with the same peer URLs. The result is the member whose peer URLs
/// `--initial-cluster` lists under this member's `--name`.
fn matching<'a>(
    config: &Config,
    listed: &[InitialMember],
    running: &'a MembersResponse,
) -> anyhow::Result<&'a Node> {
    let nodes: Vec<&Node> = running
        .members
        .iter()
        .filter_map(|m| m.node.as_ref())
        .collect();
    if nodes.len() != listed.len() {
        bail!("member count is unequal");
    }
    let mut own = None;
    for node in nodes {
        let mut last = String::new();
        let found = listed.iter().find(|member| {
            same_urls(&node.peer_urls, &member.peer_urls)
                .map_err(|why| last = why.to_string())
                .is_ok()
        });
        match found {
            Some(member) if member.name == config.name => own = Some(node),
            Some(_) => {}
            None => {
                bail!(
                    "PeerURLs: no match found for existing member ({:x}, [{}]), last resolver error ({last})",
                    node.id,
                    node.peer_urls.join(" ")
                );
            }
        }
    }
    own.ok_or_else(|| anyhow!("this member's peer URLs belong to another member"))
}

/// The member list in the form in which etcd prints it.
fn etcd_format(running: &MembersResponse) -> String {
    let mut text = format!("{{ClusterID:{:x} Members:[", running.cluster_id);
    for (at, ClusterMember { node, is_learner }) in running.members.iter().enumerate() {
        let Some(node) = node else { continue };
        let _ = write!(
            text,
            "{}&{{ID:{:x} RaftAttributes:{{PeerURLs:[{}] IsLearner:{is_learner}}} \
             Attributes:{{Name:{} ClientURLs:[{}]}}}}",
            if at == 0 { "" } else { " " },
            node.id,
            node.peer_urls.join(" "),
            node.name,
            node.client_urls.join(" ")
        );
    }
    text + "] RemovedMemberIDs:[]}"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(joined: bool) -> MembersResponse {
        let member = |id, name: &str, url: &str| {
            let client_urls = match name {
                "" => Vec::new(),
                _ => vec!["http://127.0.0.1:2379".to_owned()],
            };
            ClusterMember {
                node: Some(Node {
                    id,
                    name: name.to_owned(),
                    peer_urls: vec![url.to_owned()],
                    client_urls,
                    joining: false,
                }),
                is_learner: name.is_empty(),
            }
        };
        MembersResponse {
            cluster_id: 0xcdf,
            members: vec![
                member(0xa, "m1", "http://127.0.0.1:1"),
                member(0xb, if joined { "m2" } else { "" }, "http://127.0.0.1:2"),
            ],
            ..Default::default()
        }
    }

    fn outcome(cluster: &str, running: &MembersResponse) -> anyhow::Result<Identity> {
        let config = Config {
            name: "m2".to_owned(),
            data_dir: "/data".into(),
            initial_cluster: Config::parse_cluster(cluster).unwrap(),
            ..Config::default()
        };
        let (listed, _) =
            ids::initial_members(&config.initial_cluster, &config.initial_cluster_token);
        identify(&config, &listed, running).map(|bootstrap| bootstrap.identity())
    }

    #[test]
    fn joining_member_learns_its_identity() {
        let identity = outcome(
            "m1=http://127.0.0.1:1,m2=http://127.0.0.1:2",
            &running(false),
        );
        assert_eq!(
            identity.unwrap(),
            Identity {
                member_id: 0xb,
                cluster_id: 0xcdf
            }
        );
    }

    #[test]
    fn mismatched_member_list_gets_etcd_error_message() {
        let cluster = "{ClusterID:cdf Members:[&{ID:a RaftAttributes:{PeerURLs:[http://127.0.0.1:1] IsLearner:false} \
                       Attributes:{Name:m1 ClientURLs:[http://127.0.0.1:2379]}} \
                       &{ID:b RaftAttributes:{PeerURLs:[http://127.0.0.1:2] IsLearner:true} \
                       Attributes:{Name: ClientURLs:[]}}] RemovedMemberIDs:[]}";
        let table = [
            ("m2=http://127.0.0.1:2", "member count is unequal"),
            (
                "m1=http://127.0.0.1:1,m2=http://127.0.0.1:3",
                "PeerURLs: no match found for existing member (b, [http://127.0.0.1:2]), last resolver error \
                 (resolved urls: \"http://127.0.0.1:2\" != \"http://127.0.0.1:3\")",
            ),
            (
                "m1=http://127.0.0.1:1,m2=http://127.0.0.1:2,m2=http://127.0.0.1:3",
                "PeerURLs: no match found for existing member (b, [http://127.0.0.1:2]), last resolver error \
                 (len([\"http://127.0.0.1:2\"]) != len([\"http://127.0.0.1:2\" \"http://127.0.0.1:3\"]))",
            ),
        ];
        for (list, why) in table {
            let expected = format!("error validating peerURLs {cluster}: {why}");
            let refused = outcome(list, &running(false)).unwrap_err().to_string();
            assert_eq!(refused, expected, "{list}");
        }
    }

    #[test]
    fn a_member_without_its_data_is_refused() {
        let refusal = outcome(
            "m1=http://127.0.0.1:1,m2=http://127.0.0.1:2",
            &running(true),
        );
        let text = refusal.unwrap_err().to_string();
        assert!(
            text.starts_with("member b has already been bootstrapped"),
            "{text}"
        );
        assert!(text.contains("etcdctl member remove b"), "{text}");
    }

    #[test]
    fn names_are_compared_by_their_addresses() {
        let urls = |url: &str| vec![url.to_owned()];
        same_urls(&urls("http://127.0.0.1:1"), &urls("http://127.0.0.1:1")).unwrap();
        same_urls(&urls("http://[::1]:1"), &urls("http://[0:0::1]:1")).unwrap();
        same_urls(&urls("http://127.0.0.1:1"), &urls("https://127.0.0.1:1")).unwrap_err();
    }
}
