//! The data directory: its paths, its marker files, and how they are changed durably.
//!
//! No other module builds these paths. A parameter `member` is the directory [`member`], or one
//! with the same content, such as [`retired`]. `docs/operating/data-directory.md` lists the states
//! that these files stand for.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

/// The mode of directories: only the owner has access.
pub const PRIVATE: u32 = 0o700;

/// The member's data.
pub fn member(data_dir: &Path) -> PathBuf {
    data_dir.join("member")
}

/// Where `snapshot restore` and `migrate` build [`member`].
pub fn restoring(data_dir: &Path) -> PathBuf {
    data_dir.join("restoring")
}

/// A restore by the server. Each start deletes it, so no operator may choose its name.
pub fn staged_restore(data_dir: &Path) -> PathBuf {
    data_dir.join("sternpost-restoring")
}

/// A finished restore by the server, which waits for its installation.
pub fn recovered(data_dir: &Path) -> PathBuf {
    data_dir.join("sternpost-recovered")
}

/// The data directory that a restore by the server builds in one of these two directories.
pub fn staged_data(staging: &Path) -> PathBuf {
    staging.join("data")
}

/// The finished data in [`staged_data`].
pub fn staged_member(staging: &Path) -> PathBuf {
    member(&staged_data(staging))
}

/// The previous member's data, in the data directory or in a separate log directory.
pub fn retired(dir: &Path) -> PathBuf {
    dir.join("retired")
}

/// Like [`retired`], for data without writes: an interrupted first start, or an unused cluster.
pub fn unfinished(dir: &Path) -> PathBuf {
    dir.join("unfinished")
}

/// Where a takeover builds its store, in `member`, or its log, in the log directory.
pub fn takeover(dir: &Path) -> PathBuf {
    dir.join("takeover")
}

/// The raft log. `wal_dir` is the value of `--wal-dir`, which is empty by default.
pub fn log(member: &Path, wal_dir: Option<&Path>) -> PathBuf {
    let given = wal_dir.filter(|dir| !dir.as_os_str().is_empty());
    given.map_or_else(|| member.join("wal"), Path::to_owned)
}

/// The first store. Snapshots from other members become `state.1`, `state.2` and so on.
pub fn store(member: &Path) -> PathBuf {
    member.join("state")
}

/// The file in a store that names the member and the cluster of its raft log.
pub fn owner(store: &Path) -> PathBuf {
    store.join("OWNER")
}

/// The file that a process locks while it uses the data.
pub fn lock(member: &Path) -> PathBuf {
    member.join("lock")
}

/// The snapshot that is being received.
pub fn incoming(member: &Path) -> PathBuf {
    member.join("incoming")
}

/// The snapshot that is being received from an etcd member.
pub fn incoming_from_etcd(member: &Path) -> PathBuf {
    member.join("incoming.db")
}

/// The snapshots that are being sent, each in a separate directory.
pub fn outgoing(member: &Path) -> PathBuf {
    member.join("outgoing")
}

/// The directory of etcd's database and snapshots.
pub fn etcd_snap(member: &Path) -> PathBuf {
    member.join("snap")
}

/// etcd's database, or the placeholder for it.
pub fn etcd_database(member: &Path) -> PathBuf {
    member.join("snap/db")
}

/// A small file in `member` that records a decision for later starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The data lacks entries that its member had acknowledged.
    OlderCopy,
    /// The cluster was rolled back, and its revision has not jumped yet. The text is the highest
    /// revision that is known to be lost, or 0. After a restore by etcdutl, it is the restored
    /// revision, followed by [`RESTORED`].
    RolledBack,
    /// The member was removed, or replaces itself.
    Retired,
    /// A restore or a forced start has made this the only member, and no start has yet found the old
    /// hosts free of other clusters. The text has the former members' peer URLs, one on each line.
    LeftBehind,
    /// A forced start has made this the only member, and no start has yet found another. The text has
    /// the last index before that start and the revision after it, and then the former members' peer
    /// URLs, all separated by spaces.
    ForcedAt,
    /// A start has found another cluster in the place of this member's. The text says where.
    Rival,
    /// A recovery with a raised revision is requested and not finished.
    Recover,
    /// Whether the last start had `--force-new-cluster`: `true` or `false`. It may be missing.
    Forced,
    /// `--sternpost-reset-root-password` has acted. The text is the hash of that password, or empty for
    /// a member that has joined with the flag.
    PasswordReset,
    /// Where the last takeover of etcd's data ended.
    Takeover,
    /// The cluster may have etcd members.
    Mixed,
    /// The cluster had etcd members.
    MixedEnded,
    /// The state differed from that of the etcd members.
    MixedDiverged,
}

/// See [`Marker::RolledBack`].
pub const RESTORED: &str = " restored";

impl Marker {
    /// The marker's file.
    pub fn path(self, member: &Path) -> PathBuf {
        member.join(match self {
            Self::OlderCopy => "acknowledged",
            Self::RolledBack => "rolled-back",
            Self::Retired => "retired",
            Self::LeftBehind => "left-behind",
            Self::ForcedAt => "forced-at",
            Self::Rival => "rival",
            Self::Recover => "recover",
            Self::Forced => "forced",
            Self::PasswordReset => "password-reset",
            Self::Takeover => "handover",
            Self::Mixed => "mixed",
            Self::MixedEnded => "mixed.ended",
            Self::MixedDiverged => "mixed.diverged",
        })
    }

    /// The marker's text; `None` if it isn't set.
    pub fn read(self, member: &Path) -> io::Result<Option<String>> {
        let bytes = if_found(fs::read(self.path(member)))?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Sets the marker durably.
    pub fn write(self, member: &Path, text: &str) -> io::Result<()> {
        write_atomically(&self.path(member), text.as_bytes())
    }

    /// Removes the marker durably, if it is set.
    pub fn remove(self, member: &Path) -> io::Result<()> {
        if_found(fs::remove_file(self.path(member)))?.map_or(Ok(()), |()| sync_dir(member))
    }
}

/// Replaces a file durably. A crash leaves either the old or the new content.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    let mut file = File::create(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename(&unfinished, path)
}

/// Renames a file or a directory, and makes the new name durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let parent = to.parent().filter(|dir| !dir.as_os_str().is_empty());
    sync_dir(parent.unwrap_or(Path::new(".")))
}

/// Makes the entries of a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates a directory that only its owner can read, if it is missing.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(PRIVATE).create(dir)
}

/// Removes a directory with all its content, if it exists.
pub fn remove_dir(dir: &Path) -> io::Result<()> {
    if_found(fs::remove_dir_all(dir)).map(drop)
}

/// Turns the error for a missing file into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_replaced_and_removed_without_leftovers() {
        let dir = tempfile::tempdir().unwrap();
        let (member, marker) = (dir.path(), Marker::Recover);
        for text in ["a longer text", ""] {
            marker.write(member, text).unwrap();
            assert_eq!(marker.read(member).unwrap().unwrap(), text);
        }
        for _ in 0..2 {
            marker.remove(member).unwrap();
            assert_eq!(marker.read(member).unwrap(), None);
        }
        assert_eq!(fs::read_dir(member).unwrap().count(), 0);
    }

    #[test]
    fn syncing_a_missing_directory_fails() {
        let dir = tempfile::tempdir().unwrap();
        let error = sync_dir(&dir.path().join("missing")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
    }
}
