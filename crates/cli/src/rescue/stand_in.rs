//! Temporary files that are read in place of a directory's own.

use anyhow::{anyhow, bail};
use std::{
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::symlink,
    path::Path,
};
use sternpost_config::Config;
use sternpost_datadir::{
    inventory::{Holding, Inventory},
    takeover::{self, EtcdMember, ReplacedLog, TakeoverNote, Target},
};
use sternpost_process::scratch::Scratch;
use sternpost_raft::OpenError;
use sternpost_storage::{
    Fault,
    layout::{self, Marker},
};

/// The file of RocksDB that holds only the name of the newest manifest.
const CURRENT: &str = "CURRENT";
const MANIFEST: &str = "MANIFEST-";

/// A store, and perhaps a log, that are deleted when this value is dropped.
pub struct StandIn {
    /// The directory's inventory, with the temporary files in place of its own.
    pub inventory: Inventory,
    /// The damage that the files work around.
    pub damage: Option<String>,
    _dir: Scratch,
    _etcd_lock: Option<File>,
}

/// Why etcd's files can't be converted. Its database may still be intact.
pub struct Unconvertible(pub anyhow::Error);

impl StandIn {
    /// Links to the files of a store, with a new `CURRENT`. `None` if that file is intact, or if
    /// there is no manifest that it could name.
    pub fn of_store(found: &Inventory) -> anyhow::Result<Option<Self>> {
        let current = found.store.join(CURRENT);
        let text = fs::read_to_string(&current).unwrap_or_default();
        let named = text
            .strip_suffix('\n')
            .filter(|it| it.starts_with(MANIFEST));
        if !found.has_store() || named.is_some_and(|it| found.store.join(it).is_file()) {
            return Ok(None);
        }
        let dir = Scratch::new()?;
        let manifest = link_store(&found.store, dir.path());
        let manifest = manifest.map_err(|error| anyhow!("{}: {error}", found.store.display()))?;
        Ok(manifest.map(|manifest| Self {
            inventory: Inventory {
                store: dir.path().to_owned(),
                ..found.clone()
            },
            damage: Some(format!(
                "{} is lost or damaged, so the store is read from {manifest}",
                current.display()
            )),
            _dir: dir,
            _etcd_lock: None,
        }))
    }

    /// Converts the files of a stopped etcd, as a takeover does.
    pub fn of_etcd(found: &Inventory) -> anyhow::Result<Result<Self, Unconvertible>> {
        let database = layout::etcd_database(&found.member);
        let name = database.display();
        let lock = File::open(&database).map_err(|error| anyhow!("{name}: {error}"))?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock_shared() {
            bail!("{name} is in use by another process: stop the member first");
        }
        let dir = Scratch::new()?;
        eprintln!("converting {name} and its log in {}", dir.path().display());
        let (store, wal) = (layout::store(dir.path()), layout::log(dir.path(), None));
        layout::make_dir(&store).and_then(|()| layout::make_dir(&wal))?;
        let config = Config {
            // No member runs on the result, so its voters don't matter.
            force_new_cluster: true,
            ..Config::default()
        };
        let target = Target {
            state: &store,
            wal: &wal,
            replaced: ReplacedLog::default(),
        };
        match takeover::take_over(&config, &etcd_member(found), &target) {
            // The new files have failed, which says nothing about etcd's.
            Err(error) if error.is::<Fault>() || error.is::<OpenError>() => {
                bail!("can't convert {name} in TMPDIR: {error}")
            }
            Err(error) => Ok(Err(Unconvertible(error))),
            Ok(_) => Ok(Ok(Self {
                inventory: Inventory {
                    store,
                    wal,
                    holding: Holding::Member,
                    ..found.clone()
                },
                damage: None,
                _dir: dir,
                _etcd_lock: Some(lock),
            })),
        }
    }
}

/// Whether a member that has taken over etcd's files may have run etcd on them again.
pub fn etcd_may_have_run(found: &Inventory) -> bool {
    let note = TakeoverNote::read(&Marker::Takeover.path(&found.member));
    let is_unchanged = |files: Vec<_>| note.is_some_and(|it| it.is_of(&files));
    found.etcd_database.is_some() && !takeover::stamps(&etcd_member(found)).is_ok_and(is_unchanged)
}

fn etcd_member(found: &Inventory) -> EtcdMember {
    EtcdMember {
        snap: layout::etcd_snap(&found.member),
        wal: found.wal.clone(),
    }
}

/// Returns the name of the newest manifest, which the new `CURRENT` holds.
fn link_store(store: &Path, links: &Path) -> io::Result<Option<String>> {
    let mut newest = None;
    for entry in fs::read_dir(store.canonicalize()?)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name != CURRENT {
            symlink(entry.path(), links.join(&name))?;
        }
        let number = name.strip_prefix(MANIFEST).and_then(|it| it.parse().ok());
        newest = newest.max(number.map(|number: u64| (number, name)));
    }
    let write = |(_, name)| fs::write(links.join(CURRENT), format!("{name}\n")).map(|()| name);
    newest.map(write).transpose()
}
