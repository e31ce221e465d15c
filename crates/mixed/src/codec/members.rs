//! Members in etcd's JSON, and the description of a snapshot, which lists them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sternpost_proto::{
    etcdlog::{ConfState, Snapshot, SnapshotMetadata},
    internal::MemberRecord,
};
use sternpost_storage::ReadView;

/// A member, as in `/members` and in a membership change. Go encodes an empty list as null.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct MemberJson {
    pub(crate) id: u64,
    #[serde(rename = "peerURLs")]
    pub(crate) peer_urls: Option<Vec<String>>,
    pub(crate) is_learner: bool,
    pub(crate) name: String,
    #[serde(rename = "clientURLs")]
    pub(crate) client_urls: Option<Vec<String>>,
    pub(crate) is_promote: bool,
}

/// The description of a snapshot of `view`. etcd 3.5 and 3.6 read the members from its v2 store.
pub(crate) fn snapshot_of(view: &ReadView) -> Snapshot {
    let ids = |is_learner: bool| {
        let members = view.members().iter();
        let members = members.filter(|(_, record)| record.is_learner == is_learner);
        members.map(|(id, _)| id.0).collect()
    };
    let applied = view.applied().unwrap_or_default();
    Snapshot {
        data: v2_store(view).to_string().into(),
        metadata: Some(SnapshotMetadata {
            conf_state: Some(ConfState {
                voters: ids(false),
                learners: ids(true),
            }),
            index: applied.index,
            term: applied.term,
        }),
    }
}

fn v2_store(view: &ReadView) -> Value {
    let members = view.members().iter();
    let members = members.map(|(id, record)| member(&format!("/0/members/{:x}", id.0), record));
    let removed = view.removed_members();
    let removed = removed.map(|id| file(&format!("/0/removed_members/{:x}", id.0), ""));
    let mut cluster = vec![
        directory("/0/members", members),
        directory("/0/removed_members", removed),
    ];
    cluster.extend(view.cluster_version().map(|it| file("/0/version", it)));
    let root = directory("/", [directory("/0", cluster), directory("/1", [])]);
    json!({ "Root": root, "CurrentVersion": 2 })
}

fn member(path: &str, record: &MemberRecord) -> Value {
    let raft = json!({ "peerURLs": record.peer_urls, "isLearner": record.is_learner });
    let published = json!({ "name": record.name, "clientURLs": record.client_urls });
    let files = [("raftAttributes", raft), ("attributes", published)];
    let files = files.map(|(name, value)| file(&format!("{path}/{name}"), &value.to_string()));
    directory(path, files)
}

fn file(path: &str, value: &str) -> Value {
    json!({ "Path": path, "Value": value })
}

fn directory(path: &str, children: impl IntoIterator<Item = Value>) -> Value {
    let named = children.into_iter().map(|child| {
        let name = child["Path"].as_str().and_then(|it| it.rsplit('/').next());
        (name.unwrap_or_default().to_owned(), child)
    });
    json!({ "Path": path, "Children": named.collect::<Map<_, _>>() })
}
