//! The first start of a new cluster (`--initial-cluster-state=new`).
//!
//! The initial members bootstrap the cluster without coordinating. Each computes the same cluster
//! ID, member IDs and first log entry from `--initial-cluster` and `--initial-cluster-token`.
//! Invalid flags produce the same error messages as in etcd.

use super::{
    ids::{self, InitialMember},
    member_list::{self, AskEtcd},
    urls::same_urls,
};
use anyhow::{anyhow, bail};
use std::time::Duration;
use sternpost_config::{Config, Url, join_urls, names, urls_of};
use sternpost_proto::internal::{MembersResponse, Node};
use sternpost_raft::{Bootstrap, Identity, peer::GrpcTransport};

/// How long to wait for responses from members that are already running, as in etcd.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the bootstrap options for a restart. On a restart, the member's identity and the member
/// list come from the raft log. The flags are therefore not checked, and the identity that this
/// function derives from them is only a placeholder that is never used.
pub fn restart(config: &Config) -> Bootstrap {
    let (members, cluster_id) =
        ids::initial_members(&config.initial_cluster, &config.initial_cluster_token);
    let member_id = own(config, &members).map_or(0, |member| member.id);
    Bootstrap::Join {
        identity: Identity {
            member_id,
            cluster_id,
        },
    }
}

/// The identity of a member that was founded without settings.
pub(crate) fn default_identity() -> Identity {
    restart(&Config::default()).identity()
}

/// Whether another member in `--initial-cluster` answers for a cluster that has served clients.
pub fn has_served(config: &Config, transport: &GrpcTransport) -> anyhow::Result<bool> {
    let others = peer_urls_of_others(config, &initial_identity(config)?.1);
    let (running, _) = member_list::fetch_all(transport, &others, BOOTSTRAP_TIMEOUT);
    let mut nodes = running
        .iter()
        .flat_map(|it| &it.members)
        .filter_map(|it| it.node.as_ref());
    Ok(nodes.any(|it| !it.client_urls.is_empty()))
}

/// This member's identity and all initial members, if the flags are consistent.
pub(super) fn initial_identity(config: &Config) -> anyhow::Result<(Identity, Vec<InitialMember>)> {
    let (members, cluster_id) =
        ids::initial_members(&config.initial_cluster, &config.initial_cluster_token);
    let member_id = local(config, &members)?.id;
    check_advertised(config)?;
    check_duplicates(config)?;
    let identity = Identity {
        member_id,
        cluster_id,
    };
    Ok((identity, members))
}

/// Checks the flags, and asks the other members for their cluster. The start is refused unless each
/// member that answers with data is still waiting for this one's first start.
pub fn new_cluster(
    config: &Config,
    transport: &GrpcTransport,
    ask_etcd: AskEtcd<'_>,
) -> anyhow::Result<Bootstrap> {
    let (identity, members) = initial_identity(config)?;
    let others: Vec<String> = peer_urls_of_others(config, &members);
    let (mut running, errors) = member_list::fetch_all(transport, &others, BOOTSTRAP_TIMEOUT);
    if errors.iter().any(member_list::may_be_etcd) {
        running.extend(ask_etcd(&others)?);
    }
    for cluster in &running {
        check_awaited(config, identity, cluster)?;
    }
    let mut members = nodes(&members);
    if !config.discovery_srv.is_empty() {
        // SRV records contain no member names, so each member knows only its own. Clear all names,
        // because every initial member must write the same first log entry. Each member publishes
        // its name once there is a leader.
        members.iter_mut().for_each(|member| member.name.clear());
    }
    Ok(Bootstrap::New { identity, members })
}

/// Fails unless a running cluster is the one that the flags describe, and has never seen this member.
/// Otherwise a majority of empty members would found a second cluster, without data or authentication.
fn check_awaited(config: &Config, own: Identity, cluster: &MembersResponse) -> anyhow::Result<()> {
    let nodes = || cluster.members.iter().filter_map(|it| it.node.as_ref());
    let is_same_cluster = cluster.cluster_id == own.cluster_id;
    match nodes().find(|node| node.id == own.member_id) {
        Some(node) if !node.client_urls.is_empty() => Err(already_started(config, node.id)),
        Some(_) if is_same_cluster => Ok(()),
        _ => {
            let urls: Vec<&str> = nodes()
                .flat_map(|it| &it.peer_urls)
                .map(String::as_str)
                .collect();
            bail!(
                "can't bootstrap a new cluster in {}, because a member in --initial-cluster has the data of cluster \
                 {:x} ({}): to join that cluster, run `etcdctl member add` unless it lists this member already, and \
                 set --initial-cluster-state=existing; to give it up, stop its members and move their data away",
                config.data_dir.display(),
                cluster.cluster_id,
                urls.join(",")
            )
        }
    }
}

/// The error for a member that has lost its data. Such a member must not vote under its old ID,
/// because it could vote twice in one term.
pub(super) fn already_started(config: &Config, id: u64) -> anyhow::Error {
    anyhow!(
        "member {id:x} has already been bootstrapped: the cluster contains it, but its data directory {} is empty. \
         Restore the data, or remove the member (etcdctl member remove {id:x}) and add it again; without a quorum, \
         pass all data directories and backups to `sternpost snapshot restore`",
        config.data_dir.display()
    )
}

/// The peer URLs of all other members, sorted.
pub(super) fn peer_urls_of_others(config: &Config, members: &[InitialMember]) -> Vec<String> {
    let others = members.iter().filter(|member| member.name != config.name);
    let mut urls: Vec<String> = others
        .flat_map(|member| member.peer_urls.iter().cloned())
        .collect();
    urls.sort_unstable();
    urls
}

/// Finds this member in `members`, or returns etcd's error message if it isn't listed.
pub(super) fn local<'a>(
    config: &Config,
    members: &'a [InitialMember],
) -> anyhow::Result<&'a InitialMember> {
    own(config, members).ok_or_else(|| {
        anyhow!(
            "couldn't find local name {:?} in the initial cluster configuration",
            config.name
        )
    })
}

fn check_advertised(config: &Config) -> anyhow::Result<()> {
    let (listed, advertised) = (
        urls_of(&config.initial_cluster, &config.name),
        &config.initial_advertise_peer_urls,
    );
    let texts = |urls: &[Url]| urls.iter().map(Url::to_string).collect::<Vec<_>>();
    if same_urls(&texts(&listed), &texts(advertised)).is_err() {
        let entries: Vec<String> = listed
            .iter()
            .map(|url| format!("{}={url}", config.name))
            .collect();
        let missing = listed.iter().any(|url| !advertised.contains(url));
        return Err(if missing {
            anyhow!(
                "--initial-cluster has {} but missing from --initial-advertise-peer-urls={} (resolved urls: {:?} != {:?})",
                entries.join(","),
                join_urls(advertised),
                join_urls(advertised),
                join_urls(&listed),
            )
        } else {
            anyhow!(
                "--initial-advertise-peer-urls has {} but missing from --initial-cluster={} (resolved urls: {:?} != {:?})",
                join_urls(advertised),
                entries.join(","),
                join_urls(advertised),
                join_urls(&listed),
            )
        });
    }
    Ok(())
}

fn own<'a>(config: &Config, members: &'a [InitialMember]) -> Option<&'a InitialMember> {
    members.iter().find(|member| member.name == config.name)
}

/// Refuses a URL that is listed twice.
pub(super) fn check_duplicates(config: &Config) -> anyhow::Result<()> {
    let mut urls: Vec<String> = config
        .initial_cluster
        .iter()
        .map(|peer| peer.url.to_string())
        .collect();
    urls.sort_unstable();
    if urls.windows(2).any(|pair| pair[0] == pair[1]) {
        let entries = names(&config.initial_cluster).into_iter().flat_map(|name| {
            urls_of(&config.initial_cluster, name)
                .into_iter()
                .map(move |url| format!("{name}={url}"))
        });
        bail!(
            "initial cluster {} has duplicate url",
            entries.collect::<Vec<_>>().join(",")
        );
    }
    Ok(())
}

/// The members for the first log entry. Client URLs are left out: members publish them later.
pub(super) fn nodes(members: &[InitialMember]) -> Vec<Node> {
    let nodes = members.iter().map(|member| Node {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        ..Node::default()
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, cluster: &str) -> Config {
        Config {
            name: name.to_owned(),
            initial_cluster: Config::parse_cluster(cluster).unwrap(),
            ..Config::default()
        }
    }

    fn new_cluster(config: &Config) -> anyhow::Result<Bootstrap> {
        super::new_cluster(config, &GrpcTransport::plain(BOOTSTRAP_TIMEOUT), &|_| {
            Ok(None)
        })
    }

    fn refusal(config: &Config) -> String {
        new_cluster(config).err().unwrap().to_string()
    }

    #[test]
    fn a_single_member_starts() {
        let Ok(Bootstrap::New { identity, members }) = new_cluster(&Config::default()) else {
            panic!("no bootstrap")
        };
        assert_eq!(
            (identity.member_id, identity.cluster_id),
            (0x8e9e_05c5_2164_694d, 0xcdf8_1819_4e3a_8c32)
        );
        assert_eq!(members.len(), 1);
    }

    #[test]
    fn invalid_flags_get_etcd_error_messages() {
        let table = [
            (
                config("default", "a=http://1.2.3.4:2380"),
                "couldn't find local name \"default\" in the initial cluster configuration",
            ),
            (
                config("default", "default=http://1.2.3.4:2380"),
                "--initial-cluster has default=http://1.2.3.4:2380 but missing from \
                 --initial-advertise-peer-urls=http://localhost:2380 (resolved urls: \"http://localhost:2380\" != \
                 \"http://1.2.3.4:2380\")",
            ),
            (
                config(
                    "default",
                    "default=http://localhost:2380,b=http://localhost:2380",
                ),
                "initial cluster b=http://localhost:2380,default=http://localhost:2380 has duplicate url",
            ),
        ];
        for (config, expected) in table {
            assert_eq!(refusal(&config), expected);
        }
    }

    #[test]
    fn only_a_cluster_that_awaits_this_member_lets_it_bootstrap() {
        let own = Identity {
            member_id: 1,
            cluster_id: 7,
        };
        let answer = |cluster_id, id, client_urls: &[&str]| {
            let node = Node {
                id,
                client_urls: client_urls.iter().map(|url| (*url).to_owned()).collect(),
                ..Node::default()
            };
            let cluster = MembersResponse {
                cluster_id,
                members: vec![sternpost_proto::internal::ClusterMember {
                    node: Some(node),
                    is_learner: false,
                }],
                ..MembersResponse::default()
            };
            check_awaited(&Config::default(), own, &cluster).map_err(|error| error.to_string())
        };
        assert_eq!(answer(7, 1, &[]), Ok(()));
        let lost = answer(7, 1, &["http://127.0.0.1:1"]).unwrap_err();
        assert!(lost.contains("has already been bootstrapped"), "{lost}");
        let (restored, forced) = (answer(8, 1, &[]), answer(7, 2, &[]));
        assert!(restored.unwrap_err().contains("the data of cluster 8"));
        assert!(forced.unwrap_err().contains("the data of cluster 7"));
    }

    #[test]
    fn the_order_of_advertised_urls_does_not_matter() {
        let mut config = config("a", "a=http://127.0.0.1:1,a=http://127.0.0.1:2");
        let urls = ["http://127.0.0.1:2", "http://127.0.0.1:1"];
        config.initial_advertise_peer_urls = urls.map(|url| Url::parse(url).unwrap()).into();
        new_cluster(&config).unwrap();
    }

    #[test]
    fn initial_members_compute_the_same_member_list() {
        // Nothing listens on these ports, so no other member can report that this one has already
        // started.
        let cluster = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
        let start = |name: &str, url: &str| {
            let mut config = config(name, cluster);
            config.initial_advertise_peer_urls = vec![Url::parse(url).unwrap()];
            let Ok(Bootstrap::New { identity, members }) = new_cluster(&config) else {
                panic!("no bootstrap")
            };
            (identity, members)
        };
        let (a, first) = start("a", "http://127.0.0.1:1");
        let (b, second) = start("b", "http://127.0.0.1:2");
        assert_eq!((a.cluster_id, &first), (b.cluster_id, &second));
        assert_ne!(a.member_id, b.member_id);
        assert_eq!(first.len(), 3);
    }
}
