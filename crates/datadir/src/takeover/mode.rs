//! The file `member/mixed`, which says that the cluster may have etcd members. When mixed mode
//! ends, it is renamed to `member/mixed.ended`. `member/mixed.diverged` keeps a member from starting.

use super::{lockout, placeholder};
use anyhow::anyhow;
use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// What the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredMode {
    /// etcd's data was taken over, and this member has not exchanged a raft message since.
    Undecided,
    /// This member may have exchanged raft messages with etcd, which is locked out of its files.
    Mixed,
}

/// The mode file of one member.
#[derive(Clone, Debug)]
pub struct ModeFile {
    path: PathBuf,
    wal: PathBuf,
}

impl ModeFile {
    /// The file of the member with these directories: `<data-dir>/member`, and that of its log.
    pub fn of(member: &Path, wal: &Path) -> Self {
        Self {
            path: member.join("mixed"),
            wal: wal.to_owned(),
        }
    }

    /// The mode; `None` if the cluster has only Sternpost members.
    pub fn read(&self) -> anyhow::Result<Option<StoredMode>> {
        match fs::read(&self.path) {
            Ok(text) if text == b"undecided\n" => Ok(Some(StoredMode::Undecided)),
            Ok(_) => Ok(Some(StoredMode::Mixed)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.error(&error)),
        }
    }

    /// Whether the member has been in mixed mode since its takeover. Its etcd files then end at
    /// another entry than those of the other members.
    pub fn has_been_mixed(&self) -> anyhow::Result<bool> {
        let has_ended = self.ended().try_exists();
        Ok(has_ended.map_err(|error| self.error(&error))?
            || self.read()? == Some(StoredMode::Mixed))
    }

    /// Records why the member's state differs from etcd's. Returns the message for the operator.
    pub fn mark_diverged(&self, why: &str) -> String {
        let path = self.diverged();
        let message = format!(
            "{why}. Keep a copy of the data directory for a bug report, then remove the member and add it again with an empty data directory. It doesn't start while {} exists",
            path.display()
        );
        // Without the file, the next start finds the difference again.
        let _ = fs::write(path, &message);
        message
    }

    /// Fails with the message of [`Self::mark_diverged`], if that was called.
    pub fn check_not_diverged(&self) -> anyhow::Result<()> {
        match fs::read_to_string(self.diverged()) {
            Ok(message) if !message.is_empty() => Err(anyhow!(message)),
            _ => Ok(()),
        }
    }

    fn diverged(&self) -> PathBuf {
        self.path.with_extension("diverged")
    }

    fn ended(&self) -> PathBuf {
        self.path.with_extension("ended")
    }

    /// Sets the mode durably. For [`StoredMode::Mixed`], locks etcd out first: on its old files, it
    /// would have forgotten the votes and acknowledgements that this member is about to send.
    pub fn write(&self, mode: Option<StoredMode>) -> anyhow::Result<()> {
        let written = match mode {
            Some(StoredMode::Undecided) => self.replace("undecided\n"),
            Some(StoredMode::Mixed) => {
                lockout::lock(&self.wal).and_then(|()| self.replace("mixed\n"))
            }
            None if self.read()? == Some(StoredMode::Mixed) => fs::rename(&self.path, self.ended()),
            None => fs::remove_file(&self.path),
        };
        let dir = self.path.parent().unwrap_or(&self.path);
        let synced = written.and_then(|()| File::open(dir)?.sync_all());
        synced.map_err(|error| self.error(&error))?;
        if mode == Some(StoredMode::Mixed) {
            placeholder::install(dir, &self.wal);
        }
        Ok(())
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        let unfinished = self.path.with_extension("new");
        let mut file = File::create(&unfinished)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(unfinished, &self.path)
    }

    fn error(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("{}: {error}", self.path.display())
    }
}
