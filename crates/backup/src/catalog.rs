//! The timelines in a location, and the choice between them.

use crate::{
    Backup, Description, Full, Heartbeat, Listing, Name, Repository, RestoreGoal, Scope, Timeline,
    TimelineEnd,
    description::FORMAT,
    lineage::{self, Branch},
    repository::CONCURRENT_DOWNLOADS,
};
use anyhow::anyhow;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

const MAY_BE_TRIAL: &str = "\n  not known to run at its original's addresses, so it may be a trial until it has run for a day";

/// All files of a location or of one cluster, by timeline.
#[derive(Debug, Default)]
pub struct Catalog {
    /// The timelines.
    pub timelines: Vec<Timeline>,
    /// The error that hides the timelines of other clusters.
    pub(crate) hidden_by: Option<String>,
}

impl Catalog {
    /// Lists the files of all clusters, or of one, and reads the descriptions and the heartbeats.
    pub async fn load(repository: &Repository, cluster: Option<&str>) -> anyhow::Result<Self> {
        let mut found = repository.list(cluster).await?;
        let fulls = [&mut found.complete, &mut found.lost];
        let fulls = fulls
            .into_iter()
            .flat_map(|all| all.extract_if(.., |it| it.name.restore_point().is_some()));
        let described = stream::iter(fulls).map(async |backup| {
            let description = repository.describe(&backup).await?;
            match description.as_ref().map(|it| it.format) {
                Some(format) if format > FORMAT => Err(anyhow!(
                    "{backup}: format {format} is unknown: use a newer version of Sternpost"
                )),
                _ => Ok((backup, description)),
            }
        });
        let described = described
            .buffered(CONCURRENT_DOWNLOADS)
            .try_collect()
            .await?;
        let mut catalog = Self::new(described, found);
        for timeline in &mut catalog.timelines {
            // The cluster of an unreadable heartbeat may still run.
            let found = repository.heartbeat(&timeline.cluster, timeline.id).await;
            timeline.heartbeat = found.unwrap_or_else(|_| Some(Heartbeat::now()));
        }
        Ok(catalog)
    }

    /// Like [`Self::load`], but includes the other clusters if the credentials allow it. A restore
    /// changes the cluster ID, so related timelines are in other folders.
    pub async fn load_around(
        repository: &Repository,
        cluster: Option<&str>,
    ) -> anyhow::Result<Self> {
        match Self::load(repository, None).await {
            Err(error) if cluster.is_some() => Ok(Self {
                hidden_by: Some(error.to_string()),
                ..Self::load(repository, cluster).await?
            }),
            all => all,
        }
    }

    fn new(fulls: Vec<(Backup, Option<Description>)>, mut rest: Listing) -> Self {
        let mut catalog = Self::default();
        let old = rest
            .increments
            .extract_if(.., |it| it.name.restore_point().is_none());
        for file in rest.complete.into_iter().chain(old) {
            catalog.timeline_of(&file).legacy.add(file);
        }
        for (backup, description) in fulls {
            let timeline = catalog.timeline_of(&backup);
            let is_own = |it: &Description| {
                it.lineage
                    .first()
                    .is_some_and(|own| own.timeline == timeline.id)
            };
            let description = description.filter(is_own);
            if let Some(description) = &description {
                timeline.lineage.clone_from(&description.lineage);
                // `backup save` leaves the list empty if it may not read the location.
                if timeline.supersedes.as_ref().is_none_or(Vec::is_empty) {
                    timeline.supersedes = Some(description.supersedes.clone());
                }
            }
            // Encryption makes the file a little longer than its metadata says.
            match description.filter(|it| backup.bytes >= it.bytes) {
                Some(description) => timeline.fulls.push(Full {
                    backup,
                    description,
                }),
                None => timeline.damaged.push(backup),
            }
        }
        for file in rest.increments {
            let timeline = catalog.timeline_of(&file);
            if file.name.bytes == file.bytes {
                timeline.increments.push(file)
            } else {
                timeline.damaged.push(file)
            }
        }
        for file in rest.incomplete.into_iter().chain(rest.lost) {
            catalog.timeline_of(&file).incomplete.push(file);
        }
        for timeline in &mut catalog.timelines {
            timeline.fulls.sort_by_key(|it| it.backup.name);
            timeline.increments.sort_by_key(|it| it.name.after);
        }
        catalog
    }

    fn timeline_of(&mut self, file: &Backup) -> &mut Timeline {
        let id = timeline_id(&file.cluster, file.name);
        let known = self
            .timelines
            .iter()
            .position(|it| it.id == id && it.cluster == file.cluster);
        let at = known.unwrap_or(self.timelines.len());
        if known.is_none() {
            let (cluster, lineage) = (file.cluster.clone(), lineage::of(&[], id));
            self.timelines.push(Timeline {
                cluster,
                id,
                lineage,
                ..Timeline::default()
            });
        }
        &mut self.timelines[at]
    }

    /// The timeline with this ID.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Timeline> {
        self.timelines.iter().find(|it| it.id == id)
    }

    /// The timeline that a cluster's file would belong to.
    #[must_use]
    pub fn timeline_for(&self, cluster: &str, name: Name) -> Option<&Timeline> {
        self.get(timeline_id(cluster, name))
    }

    /// The highest revision in the timelines that are related to a lineage, or may be.
    #[must_use]
    pub fn highest_revision(&self, lineage: &[Branch]) -> i64 {
        let is_related = |it: &&Timeline| {
            it.is_unfinished() || lineage.iter().any(|own| it.descends_from(own.timeline))
        };
        let related = self.timelines.iter().filter(is_related);
        let names = related.flat_map(Timeline::all_names);
        names.map(|it| it.revision).max().unwrap_or(0)
    }

    /// The timelines that a new backup with this lineage supersedes: those that share an ancestor
    /// with it, other than its descendants. The first backup of a timeline decides.
    ///
    /// `hosts` are those of the server, if they are known. A cluster at other hosts may be idle
    /// rather than lost, so it is superseded only by a restore of its backups.
    #[must_use]
    pub fn superseded_by(&self, lineage: &[Branch], hosts: &[String]) -> Vec<TimelineEnd> {
        let Some((own, ancestors)) = lineage.split_first() else {
            return Vec::new();
        };
        // Without a random ID or a shared state, the parent may be another cluster with equal flags.
        if own.cause == "diverged"
            && own.parent_index == 0
            && ancestors.first().is_some_and(|it| it.cause == "unknown")
        {
            return Vec::new();
        }
        let has = |timeline: &Timeline, it: &Branch| timeline.descends_from(it.timeline);
        let parent = ancestors.iter().find_map(|it| self.get(it.timeline));
        let parent = parent.filter(|_| own.cause == "restored" || hosts.is_empty());
        let inherited = parent.into_iter().flat_map(Timeline::join_hosts);
        let hosts: Vec<String> = hosts.iter().chain(inherited).cloned().collect();
        let related = self
            .timelines
            .iter()
            .filter(|it| it.was_taken_at(&hosts) != Some(false))
            .filter(|it| !has(it, own) && ancestors.iter().any(|ancestor| has(it, ancestor)));
        let decided = self.get(own.timeline).and_then(|it| it.supersedes.clone());
        decided.unwrap_or_else(|| related.map(Timeline::end).collect())
    }

    /// The timelines in a scope that no other one in it has replaced. A timeline that went on after
    /// it was superseded counts too: its cluster was copied, not lost. An unfinished timeline doesn't
    /// count once a later one has a full backup.
    #[must_use]
    pub fn current(&self, scope: &Scope) -> Vec<&Timeline> {
        let all = || {
            self.timelines
                .iter()
                .filter(|it| scope.contains(it) && it.has_data())
        };
        let is_current = |it: &&Timeline| !all().any(|newer| it.is_replaced_by(newer));
        let is_abandoned = |it: &Timeline| {
            let began_later = |other: &Timeline| {
                !other.fulls.is_empty() && other.lineage[0].began_unix_millis > it.end().unix_millis
            };
            it.is_unfinished() && all().any(began_later)
        };
        let current = all().filter(is_current).filter(|it| !is_abandoned(it));
        let current: Vec<&Timeline> = current.collect();
        // Two timelines supersede each other if their first backups overlapped.
        if current.is_empty() {
            all().collect()
        } else {
            current
        }
    }

    /// Drops the timelines of clusters at other hosts, so that they supersede none of the rest.
    pub fn retain_hosts(&mut self, hosts: &[String]) {
        self.timelines
            .retain(|it| it.was_taken_at(hosts) != Some(false));
    }

    /// The timeline with the newest backups of a cluster that was last seen on the timeline `id`:
    /// that one, or the one that has replaced it.
    #[must_use]
    pub fn continuation(&self, id: u64) -> Option<&Timeline> {
        let replaces = |it: &Timeline| it.supersedes.iter().flatten().any(|end| end.timeline == id);
        let mut current = self.current(&Scope::default());
        current.retain(|it| !it.fulls.is_empty());
        current.retain(|it| it.descends_from(id) || replaces(it));
        let rank = |it: &&Timeline| (it.id == id, it.lineage[0].began_unix_millis);
        current.into_iter().max_by_key(rank)
    }

    /// The timeline to restore. Fails with a list if there is more than one candidate.
    pub fn choose(&self, scope: &Scope, moment: RestoreGoal) -> anyhow::Result<&Timeline> {
        let mut candidates = self.current(scope);
        // A cluster that was wiped and founded again had only one history before that.
        if let RestoreGoal::Time(time) = moment
            && candidates
                .windows(2)
                .all(|two| two[0].cluster == two[1].cluster)
        {
            let existed = |it: &&Timeline| {
                let began = it.lineage.iter().map(|it| it.began_unix_millis);
                began
                    .chain(it.names().map(|it| it.unix_millis))
                    .any(|millis| millis <= time.timestamp_millis())
            };
            if candidates.iter().any(existed) {
                candidates.retain(existed);
            }
        }
        match candidates[..] {
            [only] => Ok(only),
            [] => Err(scope.not_found()),
            _ => {
                let describe = |it: &&Timeline| {
                    let mut parents = it
                        .lineage
                        .iter()
                        .skip(1)
                        .filter_map(|it| self.get(it.timeline));
                    let is_trial = parents.next().is_some_and(|parent| {
                        parent.has_ended_before(it) && it.may_be_trial_of(parent)
                    });
                    format!("\n{it}{}", if is_trial { MAY_BE_TRIAL } else { "" })
                };
                let list: String = candidates.iter().map(describe).collect();
                Err(anyhow!(
                    "the location has several histories: choose one with --timeline{list}"
                ))
            }
        }
    }
}

/// Files of format 1 belong to the timeline whose ID is the cluster ID.
fn timeline_id(cluster: &str, name: Name) -> u64 {
    match name.timeline {
        0 => u64::from_str_radix(cluster, 16).unwrap_or(0),
        id => id,
    }
}

#[cfg(test)]
mod tests;
