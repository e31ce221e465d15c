//! Collects the facts of a start, and changes nothing.

use super::{BY_FLAG, Data, Facts, Force, Membership, Recovery, Refusal, Stored};
use crate::{
    bootstrap::{default_identity, rival_error},
    inventory::{Holding, Inventory, path_error, restoring_error},
};
use anyhow::anyhow;
use sternpost_config::{ClusterState, Config, names};
use sternpost_raft::Stores;
use sternpost_storage::layout::{self, Marker};

/// What a start has done and found out so far.
#[derive(Debug, Default)]
pub struct Survey {
    /// It has examined etcd's files.
    pub has_checked_etcd: bool,
    /// It has used discovery.
    pub has_discovered: bool,
    /// See [`Facts::others_run`].
    pub others_run: Option<bool>,
    /// See [`Facts::has_backups`].
    pub has_backups: Option<bool>,
    /// Set once it was needed. A step that changes the data must clear it.
    pub stored: Option<Stored>,
}

impl Survey {
    /// Looks at the directories that the settings name.
    pub fn look(&mut self, config: &Config) -> anyhow::Result<Facts> {
        self.look_at(&Inventory::of_config(config)?, config)
    }

    /// Like [`Self::look`], for a member's directory under any name.
    pub fn look_at(&mut self, found: &Inventory, config: &Config) -> anyhow::Result<Facts> {
        let has_unchecked_etcd_files = !self.has_checked_etcd && found.has_etcd_files;
        let recovery = recovery(found)?;
        let mut data = match found.holding {
            _ if !found.has_data() => Data::None,
            Holding::StoreOnly => Data::StoreOnly,
            Holding::Member => Data::Member,
            Holding::LogOnly if found.log.has_entries => Data::Member,
            Holding::Etcd | Holding::LogOnly | Holding::Nothing => Data::Etcd,
        };
        let is_readable = data == Data::Member && !has_unchecked_etcd_files;
        let may_give_way = is_readable && may_give_way(found, config);
        let is_needed =
            may_give_way || config.force_new_cluster || recovery == Some(Recovery::ByFlag);
        if is_readable && is_needed && self.stored.is_none() {
            self.stored = Some(Stored::read(found)?);
        }
        let stored = self.stored.clone().unwrap_or_default();
        if may_give_way && stored.is_unused {
            data = Data::Unused;
        }
        let had_force = read(found, Marker::Forced)?.map(|it| it != "false");
        let has_discovery =
            !config.discovery_srv.is_empty() || !config.discovery_endpoints.is_empty();
        Ok(Facts {
            data,
            is_restoring: layout::restoring(&config.data_dir).exists(),
            has_unchecked_etcd_files,
            is_retired: found.is_marked(Marker::Retired),
            has_rival: found.is_marked(Marker::Rival),
            has_recovered_backup: layout::staged_member(&layout::recovered(&config.data_dir))
                .exists(),
            recovery,
            membership: membership(config),
            needs_discovery: has_discovery && !self.has_discovered,
            force: config.force_new_cluster.then_some(Force {
                raises: config.sternpost_raise_revision,
                is_repeated: had_force.unwrap_or(stored.was_forced),
            }),
            has_other_voters: stored.has_other_voters,
            others_run: self.others_run,
            has_backups: self.has_backups,
        })
    }
}

fn read(found: &Inventory, marker: Marker) -> anyhow::Result<Option<String>> {
    let text = marker.read(&found.member);
    text.map_err(|error| path_error(&marker.path(&found.member), &error))
}

fn recovery(found: &Inventory) -> anyhow::Result<Option<Recovery>> {
    Ok(
        read(found, Marker::Recover)?.map(|text| match text.trim().parse() {
            Ok(BY_FLAG) => Recovery::ByFlag,
            _ => Recovery::ByCommand,
        }),
    )
}

fn membership(config: &Config) -> Membership {
    match config.initial_cluster_state {
        _ if !config.sternpost_join.is_empty() => Membership::Automatic,
        ClusterState::Existing => Membership::Existing,
        ClusterState::New if config.v2_bootstrap_setting().is_some() => Membership::NewByV2,
        ClusterState::New => Membership::New,
    }
}

/// Whether the settings list other members than a start without settings has founded. An unreadable
/// store is left for the start to report.
fn may_give_way(found: &Inventory, config: &Config) -> bool {
    let owner = || Stores::new(layout::store(&found.member)).owner();
    names(&config.initial_cluster).len() > 1
        && config.wal_dir.as_os_str().is_empty()
        && owner().is_ok_and(|it| it == Some(default_identity()))
        && Stored::may_be_unused(found).unwrap_or(false)
}

impl Refusal {
    /// The cause, and what the operator can do.
    pub fn error(self, config: &Config) -> anyhow::Error {
        let dir = config.data_dir.display();
        match (self, Inventory::of_config(config)) {
            (_, Err(error)) => error,
            (Self::Restoring, _) => restoring_error(&config.data_dir),
            (Self::LogIsMissing, Ok(found)) => anyhow!(
                "{} contains a store, but {} contains no raft log: was --wal-dir changed? If the log is lost, run `sternpost check {dir}`",
                found.store.display(),
                found.wal.display()
            ),
            (Self::Rival, Ok(found)) => match read(&found, Marker::Rival) {
                Ok(cause) => rival_error(&cause.unwrap_or_default(), &found.member),
                Err(error) => error,
            },
            (Self::NothingToRaise, _) => anyhow!(
                "--sternpost-raise-revision: {dir} has no data; correct --data-dir, or run `sternpost snapshot restore`"
            ),
            (Self::V2Setting, _) => anyhow!(
                "{dir} has no data, and the setting {} of etcd's v2 API says that a cluster exists elsewhere: remove that \
                 setting, and name the members in --initial-cluster",
                config.v2_bootstrap_setting().unwrap_or_default()
            ),
        }
    }
}
