//! The facts about a member's state that are cheap to read: revisions, alarms and members.

use crate::link::http::Http;
use anyhow::anyhow;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use sternpost_storage::ReadView;

/// The facts about one member. Those of an etcd member are not all from the same moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The last applied entry.
    pub(crate) index: u64,
    revision: u64,
    auth_revision: u64,
    /// `None` if etcd's health check has failed for another reason.
    has_alarm: Option<bool>,
    /// By ID: whether the member is a learner, and its peer URLs.
    members: BTreeMap<u64, (bool, BTreeSet<String>)>,
}

impl Facts {
    pub(crate) fn of(view: &ReadView) -> Self {
        let members = view.members().iter().map(|(id, record)| {
            let urls = record.peer_urls.iter().cloned().collect();
            (id.0, (record.is_learner, urls))
        });
        Self {
            index: view.applied().unwrap_or_default().index,
            revision: view.revision().unsigned_abs(),
            auth_revision: view.auth().revision(),
            has_alarm: Some(!view.alarms().is_empty()),
            members: members.collect(),
        }
    }

    /// Reads the facts about the etcd member `id` from its client port and its peer port. None of
    /// these pages needs a login.
    pub(crate) async fn of_etcd(id: u64, client: &Http, peer: &Http) -> anyhow::Result<Self> {
        let page = client.get("/metrics").await?;
        let facts = Self::of_metrics(id, &String::from_utf8_lossy(&page.body));
        let facts = facts.ok_or_else(|| anyhow!("not its metrics: {}", page.status))?;
        let health = client.get("/health?serializable=true").await?;
        let health: Value = serde_json::from_slice(&health.body).unwrap_or_default();
        let members = peer.get("/members").await?.members()?.into_iter();
        let members = members.map(|member| {
            let urls = member.peer_urls.into_iter().flatten().collect();
            (member.id, (member.is_learner, urls))
        });
        Ok(Self {
            has_alarm: match health["reason"].as_str() {
                Some(reason) if reason.starts_with("ALARM") => Some(true),
                _ => (health["health"] == "true").then_some(false),
            },
            members: members.collect(),
            ..facts
        })
    }

    fn of_metrics(id: u64, page: &str) -> Option<Self> {
        let value = |name: &str| {
            let mut lines = page.lines();
            let text = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            // Above this limit, a floating-point number is not exact.
            let number = text.parse::<f64>().ok().filter(|it| *it < 9e15);
            number.map(|it| it as u64)
        };
        // A client URL such as `localhost` leads to another member.
        value(&format!("etcd_server_id{{server_id=\"{id:x}\"}}"))?;
        Some(Self {
            index: value("etcd_server_proposals_applied_total")?,
            revision: value("etcd_debugging_mvcc_current_revision")?,
            auth_revision: value("etcd_debugging_auth_revision")?,
            ..Self::default()
        })
    }

    /// How these facts of an etcd member contradict ours. They must have been read after it had
    /// applied the entries of `before`, and `after` must have all that was committed by then.
    pub(crate) fn difference(&self, before: &Self, after: &Self) -> Option<String> {
        let counters = [before, self, after].map(|it| [it.revision, it.auth_revision]);
        for (nth, name) in ["revision", "auth revision"].into_iter().enumerate() {
            let [low, theirs, high] = counters.map(|it| it[nth]);
            if !(low..=high).contains(&theirs) {
                return Some(format!(
                    "its {name} is {theirs}, and this member's is {high}"
                ));
            }
        }
        // An entry that writes no key may have changed alarms or members, and another changed them back.
        if after.index - before.index != after.revision - before.revision {
            return None;
        }
        if self.has_alarm.is_some() && self.has_alarm != after.has_alarm {
            return Some("only one of the two has an alarm".to_owned());
        }
        let (theirs, ours) = (&self.members, &after.members);
        let mut ids = theirs.keys().chain(ours.keys());
        let id = ids.find(|id| theirs.get(id) != ours.get(id))?;
        Some(format!("its member list differs in the member {id:x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, revision: u64) -> Facts {
        Facts {
            index,
            revision,
            has_alarm: Some(false),
            ..Facts::default()
        }
    }

    #[test]
    fn counters_differ_only_outside_of_what_this_member_went_through() {
        let differs = |theirs: Facts| theirs.difference(&at(10, 5), &at(13, 7)).is_some();
        assert_eq!(
            [4, 5, 7, 8].map(|it| differs(at(10, it))),
            [true, false, false, true]
        );
        assert!(differs(Facts {
            auth_revision: 1,
            ..at(10, 5)
        }));
    }

    #[test]
    fn alarms_and_members_are_compared_only_if_no_entry_may_have_changed_them() {
        let alarmed = Facts {
            has_alarm: Some(true),
            ..at(10, 5)
        };
        let larger = Facts {
            members: BTreeMap::from([(1, Default::default())]),
            ..at(10, 5)
        };
        for theirs in [alarmed, larger] {
            assert!(theirs.difference(&at(10, 5), &at(12, 7)).is_some());
            assert!(theirs.difference(&at(10, 5), &at(12, 6)).is_none());
        }
    }

    #[test]
    fn only_the_metrics_of_the_right_member_are_read() {
        let page = "etcd_debugging_auth_revision 2\netcd_debugging_mvcc_current_revision 1.234567e+06\n\
                    etcd_server_id{server_id=\"a\"} 1\netcd_server_proposals_applied_total 9\n";
        assert_eq!(Facts::of_metrics(10, page).unwrap().revision, 1_234_567);
        assert!(Facts::of_metrics(11, page).is_none());
    }
}
