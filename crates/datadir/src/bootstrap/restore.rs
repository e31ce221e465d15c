//! Builds a data directory from a snapshot, for `snapshot restore` and `migrate`.
//!
//! The member's data is built in `<data-dir>/restoring` and moved into place by one rename, so a
//! partially restored directory is never served.

use super::{
    directory::{lock, make_dir},
    first::{initial_identity, nodes},
    ids::restored_cluster_id,
};
use crate::inventory::{Holding, Inventory, LOST_AND_FOUND, path_error};
use crate::takeover::{log_files, placeholder};
use anyhow::bail;
use std::{fs, io, path::Path};
use sternpost_config::Config;
use sternpost_process::descriptors;
use sternpost_raft::{Identity, InitialCluster, Stores};
use sternpost_storage::{Compression, Importer, StorageOptions, layout};

/// The directory for temporary files.
const SCRATCH: &str = "scratch";

/// Builds the data directory of the member that the flags describe. `fill` receives the store and a
/// directory for temporary files. It writes the store's rows, and returns the revisions of the last
/// finished and the last scheduled compaction.
pub fn restore(
    config: &Config,
    fill: impl FnOnce(&mut Importer, &Path) -> anyhow::Result<(i64, i64)>,
) -> anyhow::Result<()> {
    let (identity, members) = initial_identity(config)?;
    check_free(config)?;
    make_dir(&config.data_dir)?;
    let staging = layout::restoring(&config.data_dir);
    make_dir(&staging)?;
    // The rename moves this lock file too, so it becomes the member's lock file.
    let _lock = lock(&staging)?;
    // An interrupted restore may have left files.
    clear(&staging)?;
    let origin = InitialCluster::new(nodes(&members));
    // `staging` itself stays, so that the member doesn't start empty.
    build(config, &staging, identity, &origin, fill).inspect_err(|_| drop(clear(&staging)))
}

/// Writes the store and the log in `staging`, and installs them.
fn build(
    config: &Config,
    staging: &Path,
    mut identity: Identity,
    origin: &InitialCluster,
    fill: impl FnOnce(&mut Importer, &Path) -> anyhow::Result<(i64, i64)>,
) -> anyhow::Result<()> {
    let (state, scratch) = (layout::store(staging), staging.join(SCRATCH));
    make_dir(&state)?;
    make_dir(&scratch)?;
    let storage = StorageOptions {
        open_files_max: descriptors::tables_max(),
        // The member's quota is unknown, and the data may fit it only with zstd.
        compression: Some(Compression::Zstd),
        ..StorageOptions::for_import(&state)
    };
    let mut store = Importer::create(&storage)?;
    let compactions = fill(&mut store, &scratch)?;
    layout::remove_dir(&scratch).map_err(|error| path_error(&scratch, &error))?;
    let digest = store.finish(compactions, InitialCluster::APPLIED, &origin.membership());
    identity.cluster_id = restored_cluster_id(identity.cluster_id, digest?);
    let owned = Stores::new(&state).set_owner(identity);
    owned.map_err(|error| path_error(&state, &error))?;
    let wal = layout::log(staging, Some(&config.wal_dir));
    make_dir(&wal)?;
    origin.make_log(&wal, identity)?;
    placeholder::install(staging);
    install(config, staging, &wal).map_err(|error| path_error(&config.data_dir, &error))
}

/// Removes the data of an unfinished restore.
fn clear(staging: &Path) -> anyhow::Result<()> {
    let parts = [
        layout::store(staging),
        layout::log(staging, None),
        staging.join(SCRATCH),
    ];
    parts
        .iter()
        .try_for_each(|it| layout::remove_dir(it).map_err(|error| path_error(it, &error)))
}

/// Refuses to restore over existing data. A mount point can't be renamed, so the data directory may
/// keep a renamed `member`, and the log directory may exist.
fn check_free(config: &Config) -> anyhow::Result<()> {
    let dir = &config.data_dir;
    remove_vacant(&layout::member(dir))?;
    let is_free = match fs::read_dir(dir) {
        Err(error) => error.kind() == io::ErrorKind::NotFound,
        Ok(mut entries) => entries.all(|entry| {
            entry.is_ok_and(|entry| {
                entry.path() == layout::restoring(dir) || entry.file_name() == LOST_AND_FOUND
            })
        }),
    };
    if !is_free && !has_only_former_member(dir) {
        bail!(
            "data-dir {:?} not empty or could not be read",
            dir.display().to_string()
        );
    }
    let wal = &config.wal_dir;
    if !wal.as_os_str().is_empty() && has_log(wal).map_err(|error| path_error(wal, &error))? {
        bail!(
            "wal-dir {:?} exists and has a log: move its files away",
            wal.display().to_string()
        );
    }
    Ok(())
}

/// Removes the `member` of a start that has waited or refused, which has only its lock file.
fn remove_vacant(member: &Path) -> anyhow::Result<()> {
    let paths = fs::read_dir(member)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    if paths.eq([layout::lock(member)]) {
        let _stopped =
            lock(member).map_err(|error| anyhow::anyhow!("{error}: stop the member first"))?;
        layout::remove_dir(member).map_err(|error| path_error(member, &error))?;
    }
    Ok(())
}

/// Whether the directory has no `member`, but such a directory under another name.
fn has_only_former_member(dir: &Path) -> bool {
    let is_member = |path: &Path| {
        let has_data = Inventory::find(path, None).is_ok_and(|it| it.holding != Holding::Nothing);
        path != layout::restoring(dir) && (has_data || layout::lock(path).is_file())
    };
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    !layout::member(dir).exists() && entries.any(|it| is_member(&it.path()))
}

/// Whether the directory has a log of Sternpost or of etcd.
fn has_log(dir: &Path) -> io::Result<bool> {
    Ok(sternpost_raft::wal::Contents::of(dir)?.has_log || !log_files(dir)?.is_empty())
}

/// Syncs all directories, then moves the member's directory into place.
fn install(config: &Config, staging: &Path, wal: &Path) -> io::Result<()> {
    for dir in [&layout::store(staging), wal, staging] {
        layout::sync_dir(dir)?;
    }
    for dir in [wal, &config.data_dir] {
        layout::sync_dir(&dir.canonicalize()?.join(".."))?;
    }
    layout::rename(staging, &layout::member(&config.data_dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::data_dir::tests::open;
    use anyhow::anyhow;

    fn config(dir: &Path) -> Config {
        Config {
            data_dir: dir.join("data"),
            ..Config::default()
        }
    }

    #[test]
    fn restore_of_a_member_is_atomic() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path());
        let cut_off = restore(&config, |_, _| Err(anyhow!("the file is damaged")));
        assert_eq!(cut_off.unwrap_err().to_string(), "the file is damaged");
        let refused = open(&config).unwrap_err().to_string();
        let staging = layout::restoring(&config.data_dir);
        let way_out = format!("delete {}", staging.display());
        assert!(refused.ends_with(&way_out), "{refused}");
        let left = fs::read_dir(&staging).unwrap().map(|it| it.unwrap().path());
        assert_eq!(Vec::from_iter(left), [layout::lock(&staging)]);
        assert!(!config.data_dir.join("member").exists());

        restore(&config, |_, _| Ok((-1, -1))).unwrap();
        let (opened, has_data) = open(&config).unwrap();
        assert!(has_data);
        drop(opened);
        let again = restore(&config, |_, _| Ok((-1, -1)))
            .unwrap_err()
            .to_string();
        assert!(again.ends_with("not empty or could not be read"), "{again}");

        let data_dir = std::mem::replace(&mut config.data_dir, dir.path().join("other"));
        config.wal_dir = data_dir.join("member/wal");
        let taken = restore(&config, |_, _| Ok((-1, -1)))
            .unwrap_err()
            .to_string();
        assert!(taken.contains("exists and has a log"), "{taken}");

        // Both directories are mount points.
        fs::rename(data_dir.join("member"), data_dir.join("old")).unwrap();
        (config.data_dir, config.wal_dir) = (data_dir, dir.path().join("wal"));
        fs::create_dir(&config.wal_dir).unwrap();
        restore(&config, |_, _| Ok((-1, -1))).unwrap();
        assert!(open(&config).unwrap().1);
    }
}
