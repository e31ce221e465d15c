//! Everything that the doctor can find. `docs/reference/findings.md` is generated from this table.

use super::{cluster, data, host, load};
use sternpost_proto::sternpostpb::Finding;

/// Declares the checks, each with its severity, its name, the arguments of `format!` that describe
/// its condition, and its advice. A name has a row for each of its severities and kinds of advice.
macro_rules! checks {
    ($($check:ident: $severity:ident $name:literal, ($($condition:tt)+), $advice:expr;)+) => {
        /// A kind of finding. A critical one affects clients or endangers data now, and a warning
        /// needs attention soon.
        #[derive(Clone, Copy, Debug)]
        pub enum Check { $(#[doc = $name] $check),+ }

        const ROWS: &[[&str; 3]] = &[$([$name, stringify!($severity), $advice]),+];

        impl Check {
            /// The name, severity and advice of each check, and its condition.
            pub fn describe_all() -> Vec<([&'static str; 3], String)> {
                ROWS.iter().copied().zip([$(format!($($condition)+)),+]).collect()
            }
        }
    };
}

impl Check {
    /// The finding for a member, an endpoint, a directory or [the cluster](super::CLUSTER).
    pub fn at(self, subject: &str, problem: &str) -> Finding {
        self.with_value(subject, problem, "")
    }

    /// Like [`Self::at`], for advice in which `…` stands for a value.
    pub fn with_value(self, subject: &str, problem: &str, value: &str) -> Finding {
        let [check, severity, advice] = ROWS[self as usize];
        Finding {
            check: check.to_owned(),
            severity: severity.to_owned(),
            subject: crate::escape(subject.as_bytes()),
            problem: problem.to_owned(),
            advice: advice.replace('…', value),
        }
    }
}

const START_MEMBER: &str = "Start it, or check the network and its certificates. Don't restart any other member until it is back.";
const FREE_PREFIX: &str =
    "Remove keys with that prefix, or raise the quota with `sternpost limit set`.";
/// A finding replaces this summary with the advice that fits the store.
const MAKE_SPACE: &str = "Compact old revisions, delete keys, or raise --quota-backend-bytes.";
const RUN_CHECK: &str = "Run `sternpost check DATA-DIR`, which prints the commands that replace or restore this member.";
const REPLACE_FILES: &str = "Replace the files; no restart is needed.";

checks! {
    AlarmCorrupt: critical "alarm-corrupt",
        ("The CORRUPT alarm is active."),
        "Replace the member named by `etcdctl alarm list`, then run `etcdctl alarm disarm`.";
    AlarmNospace: critical "alarm-nospace",
        ("The NOSPACE alarm is active."),
        "Compact old revisions, delete keys, or raise --quota-backend-bytes. Once all members have room, run `etcdctl alarm disarm`.";
    ArchiveBehind: warning "archive-behind",
        ("Changes have not been archived for three archive intervals."),
        "Check the object store, and --sternpost-backup-bandwidth.";
    BackupLocation: warning "backup-location",
        ("The backup directory is relative, has an unexpanded variable, or is on the file system of the data or of `/`."),
        "Mount the backup volume, or correct --sternpost-backup-url as the member's log says. If the directory is right, create the file .sternpost-local in it.";
    BackupsFail: critical "backups-fail",
        ("The backup store returns errors."),
        "See the member's log for the error. Check --sternpost-backup-url and the credentials.";
    CertificateExpired: critical "certificate-expired",
        ("A certificate or a CA has expired."),
        REPLACE_FILES;
    CertificateExpires: warning "certificate-expires",
        ("A member's certificate, a CA above it, or the last valid CA in its CA file has less than {} days left.", host::CERTIFICATE_DAYS_MIN),
        REPLACE_FILES;
    ClockSkew: warning "clock-skew",
        ("Two members' clocks differ by more than {} ms.", cluster::SKEW_MILLIS_MAX),
        "Synchronize all hosts with NTP.";
    DamagedData: critical "damaged-data",
        ("The scrub has found corrupt data."),
        "Replace the member, with an empty data directory on another disk.";
    DamagedDirectory: critical "damaged-data",
        ("`doctor --data-dir` has found corrupt data."),
        RUN_CHECK;
    Descriptors: warning "descriptors",
        ("More than {:.0}% of the descriptor limit is used.", host::DESCRIPTORS_SHARE_MAX * 100.),
        "Raise the limit (LimitNOFILE=), or find the client that leaks connections.";
    DifferentClusters: critical "different-clusters",
        ("The endpoints have different cluster IDs."),
        "Correct the endpoints, or stop the member that bootstrapped a second cluster.";
    DifferentQuotas: warning "different-quotas",
        ("The members have different quotas."),
        "Set the same --quota-backend-bytes on all members.";
    DiskSpace: critical "disk-space",
        ("The volume of the store or the log has less than {} MiB free.", host::FREE_BYTES_MIN >> 20),
        "Enlarge the volume, or compact and defragment.";
    DiskStalled: critical "disk-stalled",
        ("The member can't write, because a disk is full or hangs."),
        "Free disk space, or look for I/O errors in the kernel's log.";
    Downgrade: warning "downgrade",
        ("A downgrade is enabled and unfinished."),
        "Complete it, or run `etcdctl downgrade cancel`.";
    EndlessLeases: warning "endless-leases",
        ("A lease has a TTL above a year."),
        "Check that the client gives the TTL in seconds. `etcdctl lease timetolive --keys` shows the keys.";
    EndpointUnreachable: critical "endpoint-unreachable",
        ("An endpoint doesn't answer the doctor."),
        "Check that the member is running, and that clients can reach it at this URL.";
    EvenMembers: warning "even-members",
        ("The number of voters is even."),
        "Add or remove a member.";
    FailingClient: warning "failing-client",
        ("Half of a client's requests, and at least {}, have failed in the last one to two minutes. Needs `--sternpost-usage`.", data::CLIENT_ERRORS_MIN),
        "Check that client's log, credentials and permissions.";
    HeavyLister: warning "heavy-lister",
        ("A client reads {} MiB a second or more under one prefix, in at least {} calls.", load::LISTER_BYTES >> 20, load::LISTER_CALLS),
        "It should watch instead of listing again. `sternpost limit set --client … --read-bytes 5MiB` slows it.";
    HotKey: warning "hot-key",
        ("One key gets half of a member's calls, and at least {} a second.", load::HOT_KEY_RATE),
        "`sternpost top` shows the client. `sternpost limit set --prefix … --writes 50` slows the writes, and --read-bytes the reads.";
    LargeKeys: warning "large-keys",
        ("A key and its value take more than {} MiB.", data::KEY_BYTES_MAX >> 20),
        "Split the value, or keep it in an object store.";
    LeaderChanges: warning "leader-changes",
        ("The last hour had more than {} elections, one of them in the last ten minutes.", cluster::ELECTIONS_PER_HOUR_MAX),
        "Look for slow disks, packet loss and CPU limits, or raise --election-timeout.";
    LeakingLeases: warning "leaking-leases",
        ("{} leases with a TTL of an hour or more have no keys.", load::IDLE_LEASES_MAX),
        "`sternpost top` shows who calls LeaseGrant. That client should reuse or revoke its leases; `sternpost limit set --client CLIENT --writes 10` slows it.";
    MemberLags: warning "member-lags",
        ("A member is more than {} entries behind.", cluster::LAG_MAX),
        "Unless it has just started, check its disk and CPU.";
    MemberNotChecked: warning "member-not-checked",
        ("A running member's advertised URLs don't lead to it."),
        "Add a URL that reaches it to --endpoints, or correct its --advertise-client-urls.";
    MemberPartlyChecked: warning "member-not-checked",
        ("A running member was checked only in part."),
        "Read the member's log and check its free disk space, or remove this cause and run the doctor again.";
    MemberNotStarted: warning "member-not-started",
        ("A member was added, but has never run."),
        "Start it, or run `etcdctl member remove`.";
    MemberUnreachable: critical "member-unreachable",
        ("A voter doesn't answer its peers (critical)."),
        START_MEMBER;
    LearnerUnreachable: warning "member-unreachable",
        ("A learner doesn't answer its peers (warning)."),
        START_MEMBER;
    MixedMode: warning "mixed-mode",
        ("The cluster may have etcd members. The finding names each member's server."),
        "Use `etcdctl snapshot save` meanwhile. The mode ends once all members have run Sternpost for --sternpost-mixed-settle-time, unless one has --sternpost-keep-mixed.";
    NoCompaction: warning "no-compaction",
        ("The store holds more than {} old revisions, without auto-compaction and without a compaction in the last day.", data::OLD_REVISIONS_MAX),
        "Set --auto-compaction-retention=1h.";
    NoFsync: warning "no-fsync",
        ("The member runs with `--unsafe-no-fsync`."),
        "Remove --unsafe-no-fsync.";
    NoLeader: critical "no-leader",
        ("The member knows no leader."),
        "Start the missing members, or repair the network between them. If a majority have lost their data, recover the cluster or restore a backup.";
    OlderCopy: critical "older-copy",
        ("A stopped member has an older copy of its data."),
        RUN_CHECK;
    PrefixQuota: warning "prefix-quota",
        ("A prefix uses {}% of its quota (warning).", load::QUOTA_PERCENT_MAX),
        FREE_PREFIX;
    PrefixQuotaReached: critical "prefix-quota",
        ("The quota refuses writes (critical)."),
        FREE_PREFIX;
    QuotaNear: critical "quota-near",
        ("The store uses {}% of its quota.", data::QUOTA_PERCENT_MAX),
        MAKE_SPACE;
    QuotaTrend: warning "quota-trend",
        ("The store uses {}% of its quota, and will be full within a week if it keeps growing as in both the last hour and the last ten minutes.", data::TREND_FROM_PERCENT),
        MAKE_SPACE;
    SlowDisk: warning "slow-disk",
        ("The latest syncs of the log take more than {} ms on average.", host::SYNC_MICROS_MAX / 1000),
        "Use an SSD that no other busy program shares, at least for --wal-dir.";
    SlowNetwork: warning "slow-network",
        ("A round trip to a member takes longer than the heartbeat interval."),
        "Check the network. If this latency is expected, raise --heartbeat-interval to the round-trip time, and --election-timeout to ten times that.";
    SlowWatchers: warning "slow-watchers",
        ("Watchers don't keep up with their events."),
        "Restart clients that have stopped reading. With --sternpost-usage, `sternpost usage --clients` shows which clients have watches.";
    SmallVolume: warning "small-volume",
        ("The volume of the store is smaller than twice the quota plus {} MiB.", host::WORKING_BYTES >> 20),
        "Enlarge the volume, or lower `--quota-backend-bytes`.";
    SwitchFlags: critical "switch-flags",
        ("Sternpost refuses a flag on etcd's command line. Ignored flags are notes."),
        "Remove or correct the flag.";
    SwitchHashesUnknown: critical "switch-hashes",
        ("The voters' HashKV could not be compared."),
        "Run the doctor again.";
    SwitchHashes: critical "switch-hashes",
        ("The voters' HashKV differs."),
        "Find the member whose hash differs with `etcdctl endpoint hashkv --cluster`, and replace it.";
    SwitchPatchRelease: warning "switch-patch-release",
        ("A member's etcd is older than the tested patch releases."),
        "Upgrade etcd to … or later before you switch one member at a time.";
    SwitchPermissions: warning "switch-permissions",
        ("Authentication is on, and etcd is older than 3.5.33, 3.6.14 or 3.7.1."),
        "Before the switch, make sure that each client's roles cover all keys that it uses.";
    SwitchTokens: warning "switch-tokens",
        ("Authentication is on, and etcd is older than 3.4.42, 3.5.28 or 3.6.9."),
        "Before the switch, upgrade Patroni to 4.1.1 or later, and give a user to the probes and jobs that make these calls.";
    SwitchV2Keys: critical "switch-v2-keys",
        ("The v2 API is enabled and has keys."),
        "Move their clients to the v3 API, and delete the keys.";
    SwitchVersion: critical "switch-version",
        ("A member runs an etcd outside 3.4 to 3.7."),
        "Bring etcd to one of these versions first.";
    TwoClusters: critical "two-clusters",
        ("Processes at the `--sternpost-join` addresses have another cluster's data."),
        "The member's log names them. Save a snapshot of each cluster, then empty the volumes of the one to give up.";
    VersionMismatch: warning "version-mismatch",
        ("The members run different versions."),
        "Complete the rolling upgrade.";
}
