//! Everything that the doctor can find. `docs/reference/findings.md` is generated from this table.

use super::{cluster, data, expiry, host, load};
use sternpost_process::text::escape;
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
            subject: escape(subject.as_bytes()),
            problem: problem.to_owned(),
            advice: advice.replace('…', value),
        }
    }
}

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
        ("A change has waited to be archived for more than three times `--sternpost-backup-archive-interval`."),
        "Check that the object store works, and that --sternpost-backup-bandwidth is high enough.";
    BackupLocation: warning "backup-location",
        ("The backup directory is probably a mistake. Its path is relative, or it shares a file system with the data directory or with `/`."),
        "Mount the backup volume, or correct --sternpost-backup-url as the member's log says. If the directory is right, create the file .sternpost-local in it.";
    BackupsFail: critical "backups-fail",
        ("The backup store returns errors."),
        "See the member's log for the error. Check --sternpost-backup-url and the credentials.";
    BackupsNotChecked: warning "backups-not-checked",
        ("A member has a backup location, but can't list it for the doctor."),
        "See the member's log for the error. `sternpost backup verify` checks the backups without a member.";
    BackupsNotRestorable: critical "backups-not-restorable",
        ("The cluster has a backup location, but a restore without options would not yield the newest state that was backed up. The first backup is not complete, files are missing, or a copy of the cluster writes to the same location."),
        "`sternpost backup list` shows the timelines and gaps, and `sternpost backup verify` tries a restore. `sternpost backup save` takes a full backup now. Give each copy of the cluster its own location. If the cluster of the other timeline is gone, delete that timeline with `sternpost backup prune --timeline ID --all`.";
    CertificateExpired: critical "certificate-expired",
        ("A certificate or a CA has expired."),
        REPLACE_FILES;
    CertificateExpires: warning "certificate-expires",
        ("A member's certificate, or a CA in that certificate's chain, expires in less than {} days. The finding also appears if all of the member's trusted CAs expire that soon.", expiry::CERTIFICATE_DAYS_MIN),
        REPLACE_FILES;
    CertificateRefused: critical "certificate-refused",
        ("A new TLS connection between two members fails. Their open connections still work, until either restarts."),
        "Restart no member. Put the CAs of all peer certificates into each --peer-trusted-ca-file, or replace the refused certificate; no restart is needed.";
    ClockSkew: warning "clock-skew",
        ("Two members' clocks differ by more than {} ms.", cluster::SKEW_MILLIS_MAX),
        "Synchronize all hosts with NTP.";
    DamagedData: critical "damaged-data",
        ("The scrub, which re-reads a member's data daily, has found corrupt data."),
        "Replace the member. Give the new member an empty data directory on another disk.";
    DamagedDirectory: critical "damaged-data",
        ("`doctor --data-dir` has found corrupt data."),
        RUN_CHECK;
    Descriptors: warning "descriptors",
        ("More than {:.0}% of the allowed file descriptors are in use.", host::DESCRIPTORS_SHARE_MAX * 100.),
        "Raise the limit (LimitNOFILE=), or find the client that leaks connections.";
    DifferentClusters: critical "different-clusters",
        ("The endpoints have different cluster IDs."),
        "Correct the endpoints, or stop the member that bootstrapped a second cluster.";
    DifferentQuotas: warning "different-quotas",
        ("The members have different quotas."),
        "Set the same --quota-backend-bytes on all members.";
    DiskSpace: critical "disk-space",
        ("The volume that holds the data directory or the raft log has less than {} MiB free.", host::FREE_BYTES_MIN >> 20),
        "Enlarge the volume, or compact and defragment.";
    DiskStalled: critical "disk-stalled",
        ("The member can't write, because a disk is full or hangs."),
        "Free disk space, or look for I/O errors in the kernel's log.";
    Downgrade: warning "downgrade",
        ("A downgrade is enabled and unfinished."),
        "Run `etcdctl downgrade cancel`, or complete the downgrade. etcd can't start on a Sternpost member's files: save a snapshot, and restore it with the target version's etcdutl.";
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
        ("At least half of a client's requests have failed in the last one to two minutes. The check needs `--sternpost-usage`, and ignores clients with fewer than {} failures.", data::CLIENT_ERRORS_MIN),
        "Check that client's log, credentials and permissions.";
    HeavyLister: warning "heavy-lister",
        ("A client lists one prefix repeatedly: it reads at least {} MiB a second, and makes at least {} calls while the doctor observes it.", load::LISTER_BYTES >> 20, load::LISTER_CALLS),
        "The client should watch the prefix instead of listing it again. `sternpost limit set --client … --read-bytes 5MiB` slows the client down.";
    HotKey: warning "hot-key",
        ("One key gets at least {} requests a second, and these are at least half of the member's requests.", load::HOT_KEY_RATE),
        "`sternpost top` shows the client. `sternpost limit set --prefix … --writes 50` slows the writes. To slow the reads, use --read-bytes instead.";
    LargeKeys: warning "large-keys",
        ("A key and its value take more than {} MiB.", data::KEY_BYTES_MAX >> 20),
        "Split the value, or keep it in an object store.";
    LeaderChanges: warning "leader-changes",
        ("The leader has changed more than {} times in the last hour, and at least once in the last ten minutes.", cluster::ELECTIONS_PER_HOUR_MAX),
        "Look for slow disks, packet loss and CPU limits, or raise --election-timeout.";
    LeakingLeases: warning "leaking-leases",
        ("At least {} leases with a TTL of an hour or more have no keys.", load::IDLE_LEASES_MAX),
        "`sternpost top` shows who calls LeaseGrant. That client should reuse or revoke its leases. `sternpost limit set --client CLIENT --writes 10` slows it.";
    MemberLags: warning "member-lags",
        ("A member is more than {} log entries behind.", cluster::LAG_MAX),
        "Unless it has just started, check its disk and CPU.";
    MemberNotChecked: warning "member-not-checked",
        ("The doctor can't reach a running member at its advertised client URLs."),
        "Add a working URL of the member to --endpoints, or correct its --advertise-client-urls.";
    MemberPartlyChecked: warning "member-not-checked",
        ("The doctor could check a running member only in part, and the finding says why."),
        "Fix the cause that the finding names, and run the doctor again. If the cause is unclear, read the member's log and check its free disk space.";
    MemberNotStarted: warning "member-not-started",
        ("A member was added, but has never run."),
        "Start it, or run `etcdctl member remove`.";
    MemberUnreachable: critical "member-unreachable",
        ("A voter doesn't answer its peers (critical)."),
        "Start it, or check the network and its certificates. Don't restart any other member until it is back.";
    LearnerUnreachable: warning "member-unreachable",
        ("A learner doesn't answer its peers (warning)."),
        "Start it, or check the network and its certificates. The quorum doesn't depend on it.";
    MixedMode: warning "mixed-mode",
        ("The cluster is in mixed mode, so it may still have etcd members. The finding says which members run etcd and which run Sternpost."),
        "Until mixed mode ends, a restore reaches only the last full backup. The mode ends once all members have run Sternpost for the time set by --sternpost-mixed-settle-time. It doesn't end while a member has --sternpost-keep-mixed.";
    NoCompaction: warning "no-compaction",
        ("The store holds more than {} old revisions. Auto-compaction is off, and no client has compacted in the last day.", data::OLD_REVISIONS_MAX),
        "Set --auto-compaction-retention=1h.";
    NoFsync: warning "no-fsync",
        ("The member runs with `--unsafe-no-fsync`."),
        "Remove --unsafe-no-fsync.";
    NoLeader: critical "no-leader",
        ("The member knows no leader."),
        "Start the missing members, or repair the network between them. If a majority have lost their data, recover the cluster or restore a backup.";
    OlderCopy: critical "older-copy",
        ("A stopped member's data directory is an outdated copy: it lacks writes that the member had acknowledged."),
        RUN_CHECK;
    PrefixQuota: warning "prefix-quota",
        ("A prefix uses at least {}% of its quota (warning).", load::QUOTA_PERCENT_MAX),
        FREE_PREFIX;
    PrefixQuotaReached: critical "prefix-quota",
        ("A prefix has reached its quota, so writes that would grow it fail (critical)."),
        FREE_PREFIX;
    QuotaNear: critical "quota-near",
        ("The store uses at least {}% of its quota.", data::QUOTA_PERCENT_MAX),
        MAKE_SPACE;
    QuotaTrend: warning "quota-trend",
        ("The store uses at least {}% of its quota, and is growing fast enough to be full within a week. The doctor measures the growth over the last hour and over the last ten minutes, and uses the slower rate.", data::TREND_FROM_PERCENT),
        MAKE_SPACE;
    SlowDisk: warning "slow-disk",
        ("Recent fsyncs of the raft log took more than {} ms on average.", host::SYNC_MICROS_MAX / 1000),
        "Use an SSD that no other busy program shares, at least for --wal-dir.";
    SlowNetwork: warning "slow-network",
        ("A round trip to a member takes longer than the heartbeat interval."),
        "Check the network. If this latency is expected, raise --heartbeat-interval to the round-trip time, and --election-timeout to ten times that.";
    SlowWatchers: warning "slow-watchers",
        ("Watchers don't keep up with their events."),
        "Restart clients that have stopped reading. With --sternpost-usage, `sternpost usage --clients` shows which clients have watches.";
    SmallVolume: warning "small-volume",
        ("The data directory's volume is smaller than the store may need, which is twice the quota plus {} MiB.", host::WORKING_BYTES >> 20),
        "Enlarge the volume, or lower `--quota-backend-bytes`.";
    SwitchFlags: critical "switch-flags",
        ("An etcd member runs with a flag that Sternpost would refuse. Flags that Sternpost would only ignore are listed as notes, not as findings."),
        "Remove or correct the flag.";
    SwitchHashesUnknown: critical "switch-hashes",
        ("The hashes of the voters' data (HashKV) could not be compared."),
        "Run the doctor again.";
    SwitchHashes: critical "switch-hashes",
        ("The hashes of the voters' data differ."),
        "Find the member whose hash differs with `etcdctl endpoint hashkv --cluster`, and replace it.";
    SwitchPatchRelease: warning "switch-patch-release",
        ("A member runs an older patch release of etcd than those with which the switch was tested."),
        "Upgrade etcd to … or later before you switch one member at a time.";
    SwitchPermissions: warning "switch-permissions",
        ("Authentication is on, and etcd is older than 3.5.33, 3.6.14 or 3.7.1. Such an etcd skips some permission checks that Sternpost makes."),
        "Before the switch, make sure that each client's roles cover all keys that it uses.";
    SwitchTokens: warning "switch-tokens",
        ("Authentication is on, and etcd is older than 3.4.42, 3.5.28 or 3.6.9. Such an etcd serves some or all of the member list, status, alarm and lease calls without a login, but Sternpost doesn't."),
        "Before the switch, make sure that probes and jobs log in as a user for these calls. If you run Patroni, upgrade Patroni to 4.1.1 or later.";
    SwitchV2Keys: critical "switch-v2-keys",
        ("The v2 API is enabled and has keys."),
        "Move the clients that use these keys to the v3 API, and delete the keys.";
    SwitchVersion: critical "switch-version",
        ("A member runs an etcd older than 3.4 or newer than 3.7."),
        "Bring etcd to one of these versions first.";
    TwoClusters: critical "two-clusters",
        ("Processes at the `--sternpost-join` addresses have another cluster's data."),
        "The member's log names these processes. Save a snapshot of each cluster. Then decide which cluster to give up, and empty its volumes.";
    VersionMismatch: warning "version-mismatch",
        ("The members run different versions."),
        "Complete the rolling upgrade.";
}
