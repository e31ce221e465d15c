//! Everything that the next step of a start depends on.

/// The text of `member/recover` if only `--force-new-cluster` has requested the recovery.
pub const BY_FLAG: i64 = -1;

/// The state of the directory, the settings, and what this start has found out so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    /// What the directory holds.
    pub data: Data,
    /// A restore or a migration is unfinished.
    pub is_restoring: bool,
    /// There are files of etcd, or of a takeover, that this start has not examined yet.
    pub has_unchecked_etcd_files: bool,
    /// The data is that of a removed or replaced member.
    pub is_retired: bool,
    /// An earlier start has found another cluster on the hosts of this one.
    pub has_rival: bool,
    /// `cluster recover` has restored a backup, which is not installed yet.
    pub has_recovered_backup: bool,
    /// A recovery has begun.
    pub recovery: Option<Recovery>,
    /// How the settings tell a member without data to find its cluster.
    pub membership: Membership,
    /// Discovery is set, and this start has not used it yet.
    pub needs_discovery: bool,
    /// `--force-new-cluster` is set.
    pub force: Option<Force>,
    /// The data lists other voters. Only known with `force` or `recovery`.
    pub has_other_voters: bool,
    /// Whether running members keep `force` from acting; `None` until this start has asked.
    pub others_run: Option<bool>,
    /// Whether backups show a cluster that isn't running; `None` until this start has looked.
    pub has_backups: Option<bool>,
}

/// What a directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// Nothing, or a log without entries.
    None,
    /// A cluster that a start without settings has founded, and that no client has written to. The
    /// settings now list other members.
    Unused,
    /// A member's log, perhaps without its store.
    Member,
    /// A store without its log.
    StoreOnly,
    /// etcd's files, and no store.
    Etcd,
}

/// Who has requested a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// An earlier start with `--force-new-cluster`.
    ByFlag,
    /// `cluster recover`.
    ByCommand,
}

/// How a member without data finds its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// `--initial-cluster-state=new`.
    New,
    /// The same, with etcd's v2 discovery or proxy.
    NewByV2,
    /// `--initial-cluster-state=existing`.
    Existing,
    /// `--sternpost-join`.
    Automatic,
}

/// The circumstances of `--force-new-cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Force {
    /// The value of `--sternpost-raise-revision`.
    pub raises: Option<bool>,
    /// The last start had the flag too, or may have had it, so it may be left over.
    pub is_repeated: bool,
}
