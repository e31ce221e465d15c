//! The file `member/mixed`, which says that the cluster may have etcd members. When mixed mode
//! ends, it is renamed to `member/mixed.ended`. `member/mixed.diverged` keeps a member from starting.

use super::{lockout, placeholder};
use anyhow::anyhow;
use std::{
    io,
    path::{Path, PathBuf},
};
use sternpost_storage::layout::{self, Marker};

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
    member: PathBuf,
    wal: PathBuf,
}

impl ModeFile {
    /// The file of the member with these directories: `<data-dir>/member`, and that of its log.
    pub fn of(member: &Path, wal: &Path) -> Self {
        Self {
            member: member.to_owned(),
            wal: wal.to_owned(),
        }
    }

    /// The mode; `None` if the cluster has only Sternpost members.
    pub fn read(&self) -> anyhow::Result<Option<StoredMode>> {
        let text = Marker::Mixed
            .read(&self.member)
            .map_err(|error| self.error(&error))?;
        Ok(text.map(|text| match text.as_str() {
            "undecided\n" => StoredMode::Undecided,
            _ => StoredMode::Mixed,
        }))
    }

    /// Whether the member has been in mixed mode since its takeover. Its etcd files then end at
    /// another entry than those of the other members.
    pub fn has_been_mixed(&self) -> anyhow::Result<bool> {
        let has_ended = Marker::MixedEnded.path(&self.member).try_exists();
        Ok(has_ended.map_err(|error| self.error(&error))?
            || self.read()? == Some(StoredMode::Mixed))
    }

    /// Records why the member's state differs from etcd's. Returns the message for the operator.
    pub fn mark_diverged(&self, why: &str) -> String {
        let path = Marker::MixedDiverged.path(&self.member);
        let message = format!(
            "{why}. Keep a copy of the data directory for a bug report, then remove the member and add it again with an empty data directory. It doesn't start while {} exists",
            path.display()
        );
        // Without the file, the next start finds the difference again.
        let _ = Marker::MixedDiverged.write(&self.member, &message);
        message
    }

    /// Fails with the message of [`Self::mark_diverged`], if that was called.
    pub fn check_not_diverged(&self) -> anyhow::Result<()> {
        match Marker::MixedDiverged.read(&self.member) {
            Ok(Some(message)) if !message.is_empty() => Err(anyhow!(message)),
            _ => Ok(()),
        }
    }

    /// Sets the mode durably. For [`StoredMode::Mixed`], locks etcd out first: on its old files, it
    /// would have forgotten the votes and acknowledgements that this member is about to send.
    pub fn write(&self, mode: Option<StoredMode>) -> anyhow::Result<()> {
        let written = match mode {
            Some(StoredMode::Undecided) => self.replace("undecided\n"),
            Some(StoredMode::Mixed) => {
                lockout::lock(&self.wal).and_then(|()| self.replace("mixed\n"))
            }
            None if self.read()? == Some(StoredMode::Mixed) => {
                let ended = Marker::MixedEnded.path(&self.member);
                layout::rename(&Marker::Mixed.path(&self.member), &ended)
            }
            None => Marker::Mixed.remove(&self.member),
        };
        written.map_err(|error| self.error(&error))?;
        if mode == Some(StoredMode::Mixed) {
            placeholder::install(&self.member);
        }
        Ok(())
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        Marker::Mixed.write(&self.member, text)
    }

    fn error(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("{}: {error}", Marker::Mixed.path(&self.member).display())
    }
}
