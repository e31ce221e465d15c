# Alerts for Prometheus. `job="etcd"` is the job that scrapes the members, as in prometheus.yml.
# Rules that were written for etcd work as well, because the metrics have the same names.
#
# Each runbook_url is a path in Sternpost's repository. For links that open from a notification,
# put the address of your copy before it. alerts.test.yml has the tests.
groups:
  - name: sternpost
    rules:
      # Availability
      - alert: ClusterDown
        expr: max by (job) (up{job="etcd"}) == 0 or absent(up{job="etcd"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No member answers Prometheus.
          description: Either all members are down, or Prometheus can't find or reach them.
          runbook_url: docs/operating/runbook.md#clusterdown
      - alert: MemberDown
        expr: up{job="etcd"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} is down.
          description: The cluster works while more than half of all members run. Restart this one, or replace it.
          runbook_url: docs/operating/runbook.md#memberdown
      # A pod that is deleted has no series `up`, so only its peers report it. A member without a
      # leader may be cut off itself, so its reports don't count. Nor do those of an etcd, which keeps
      # reporting removed members: only Sternpost has `sternpost_member_stuck`.
      - alert: MemberUnreachable
        expr: >-
          min by (job, Remote) (etcd_network_active_peers{job="etcd"}
          and on (job, instance) sternpost_member_stuck{job="etcd"}
          and on (job, instance) etcd_server_has_leader{job="etcd"} == 1) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.Remote }} doesn't answer its peers.
          description: Start it, or check the network and its peer certificate. Don't restart any other member until it is back.
          runbook_url: docs/operating/runbook.md#memberunreachable
      - alert: LearnerLags
        expr: max by (job, To) (sternpost_learner_lag_seconds{job="etcd"}) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Learner {{ $labels.To }} is {{ $value }} seconds behind.
          description: If it is a standby, its promotion would lose the writes of that time. Check its link and its disk.
          runbook_url: docs/operating/runbook.md#learnerlags
      - alert: MemberRestartsOften
        expr: changes(process_start_time_seconds{job="etcd"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes.'
          description: The last line of its previous log names the cause, unless it was killed for lack of memory.
          runbook_url: docs/operating/runbook.md#memberrestartsoften
      # The first half counts Prometheus' targets, the second half each member's peers.
      - alert: NoMemberToSpare
        expr: >-
          (sum by (job) (up{job="etcd"}) <= floor(count by (job) (up{job="etcd"}) / 2) + 1
          and count by (job) (up{job="etcd"}) > 2)
          or (max by (job) (sum by (job, instance) (etcd_network_active_peers{job="etcd"})) + 1
          <= floor((max by (job) (count by (job, instance) (etcd_network_active_peers{job="etcd"}
          and on (job, instance) sternpost_member_stuck{job="etcd"})) + 1) / 2) + 1
          and max by (job) (count by (job, instance) (etcd_network_active_peers{job="etcd"}
          and on (job, instance) sternpost_member_stuck{job="etcd"})) > 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Only {{ $value }} members are up. If another one fails, the quorum is lost and writes stop.
          description: Restore the missing members before you restart any other one.
          runbook_url: docs/operating/runbook.md#nomembertospare
      - alert: MemberCannotJoin
        expr: sternpost_membership_waiting{job="etcd"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has no data, and the cluster has not added it.'
          description: Its log says why it waits.
          runbook_url: docs/operating/runbook.md#membercannotjoin
      - alert: NoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.instance }} has no leader.
          description: Writes fail. Check that more than half of the members are up and can connect to each other's peer URLs.
          runbook_url: docs/operating/runbook.md#noleader
      - alert: LeaderChangesOften
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m])) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader has changed {{ $value | humanize }} times in 15 minutes.
          description: Slow disks, a slow network or a busy machine delay heartbeats. --election-timeout must be ten round trips or more.
          runbook_url: docs/operating/runbook.md#leaderchangesoften
      - alert: MemberCannotWrite
        expr: sternpost_member_stuck{job="etcd"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A disk of {{ $labels.instance }} is full or hangs.
          description: The member's log names the disk and the error. Until the disk recovers, the member serves only serializable reads, which may be outdated.
          runbook_url: docs/operating/runbook.md#membercannotwrite
      - alert: CertificateExpiresSoon
        expr: sternpost_tls_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 7 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.side }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          description: Replace the file; no restart is needed. Connections fail once the certificate has expired.
          runbook_url: docs/operating/runbook.md#certificateexpiressoon
      - alert: CaExpiresSoon
        expr: sternpost_tls_ca_expiry_timestamp_seconds{job="etcd"} - time() < 14 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: A {{ $labels.side }} CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          description: Connections fail once the CA has expired, even if their certificates are still valid.
          runbook_url: docs/operating/runbook.md#caexpiressoon

      # Integrity of the data
      - alert: DataDamaged
        expr: sternpost_scrub_damages_total{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: The scrub has found corrupt data on the disk of {{ $labels.instance }}.
          description: Replace the member before a second one is damaged.
          runbook_url: docs/operating/runbook.md#datadamaged
      - alert: AuditLinesLost
        expr: increase(sternpost_audit_lost_lines_total{job="etcd"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The audit log of {{ $labels.instance }} drops lines.
          description: Its disk is full or too slow, so calls leave no record.
          runbook_url: docs/operating/runbook.md#auditlineslost
      - alert: TwoClusters
        expr: max by (job) (sternpost_membership_conflicts{job="etcd"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Processes at the --sternpost-join addresses have the data of different clusters.
          description: Clients may see either cluster. Save a snapshot of each before you empty any volume.
          runbook_url: docs/operating/runbook.md#twoclusters
      # In mixed mode, members compare their hashes at startup and every hour.
      - alert: MixedHashUnconfirmed
        expr: >-
          time() - sternpost_mixed_hash_matched_timestamp_seconds{job="etcd"} > 3 * 3600
          and sternpost_mixed_mode{job="etcd"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The HashKV of {{ $labels.instance }} has not matched that of a majority recently.
          description: The members can't compare their data, or it differs.
          runbook_url: docs/operating/runbook.md#mixedhashunconfirmed

      # Backups. Only one member takes them, so the others have 0.
      - alert: BackupsFail
        # The metric begins anew when another member tries.
        expr: max by (job) (max_over_time(sternpost_backup_failing_since_timestamp_seconds{job="etcd"}[2m])) > 0
        for: 12m
        labels: {severity: warning}
        annotations:
          summary: Backups have failed for ten minutes.
          description: The log of the member where this metric is not 0 names the error. Clients are not affected.
          runbook_url: docs/operating/runbook.md#backupsfail
      - alert: BackupsMissing
        expr: >-
          max by (job) (sternpost_backup_configured{job="etcd"}) > 0
          and max by (job) (sternpost_backup_active{job="etcd"} * sternpost_backup_last_success_timestamp_seconds{job="etcd"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Backups are configured, but no member takes them, or there is none yet.
          description: Check the members' logs and `sternpost backup list`.
          runbook_url: docs/operating/runbook.md#backupsmissing
      # For schedules with at least one backup a day.
      - alert: BackupOld
        expr: >-
          time() - max by (job) (sternpost_backup_last_success_timestamp_seconds{job="etcd"}) > 26 * 3600
          and max by (job) (sternpost_backup_last_success_timestamp_seconds{job="etcd"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The newest full backup is {{ $value | humanizeDuration }} old.
          description: Check --sternpost-backup-schedule and the members' logs.
          runbook_url: docs/operating/runbook.md#backupold
      - alert: BackupPruningFails
        expr: max by (job) (sternpost_backup_prune_failing{job="etcd"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Old backups can't be deleted, so the backup location keeps growing.
          description: The log of the member where this metric is 1 names the error.
          runbook_url: docs/operating/runbook.md#backuppruningfails
      - alert: ArchiveBehind
        expr: max by (job) (sternpost_backup_archive_lag_seconds{job="etcd"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Changes of the last {{ $value | humanizeDuration }} are not archived.
          description: They would be lost with the cluster. Check the store of the backups and the network to it.
          runbook_url: docs/operating/runbook.md#archivebehind

      # Errors and latency
      - alert: RequestsFail
        expr: >-
          sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="etcd",
          grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="etcd"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} on {{ $labels.instance }} fail.'
          description: The member's log shows slow and rejected requests.
          runbook_url: docs/operating/runbook.md#requestsfail
      - alert: RequestsRefused
        expr: >-
          sum by (job, instance, reason)
          (rate(sternpost_admission_total{job="etcd",outcome="refused",reason!="space"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} keeps refusing requests ({{ $labels.reason }}).'
          description: The member is overloaded, or a prefix is at its quota. `sternpost top` shows the clients.
          runbook_url: docs/operating/runbook.md#requestsrefused
      - alert: RateLimitExceeded
        expr: sum by (job) (rate(sternpost_admission_total{job="etcd",outcome="warned"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests exceed a rate that was set with `sternpost limit set --warn`.
          description: The requests are not slowed. `sternpost top` shows the clients.
          runbook_url: docs/operating/runbook.md#ratelimitexceeded
      - alert: ProposalsFail
        expr: >-
          rate(etcd_server_proposals_failed_total{job="etcd"}[5m])
          + rate(etcd_server_read_indexes_failed_total{job="etcd"}[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: On {{ $labels.instance }}, {{ $value | humanize }} proposals or read index requests a second fail.
          description: First check the leader, the disks and the network between members.
          runbook_url: docs/operating/runbook.md#proposalsfail
      - alert: WatchersSlow
        expr: etcd_debugging_mvcc_slow_watcher_total{job="etcd"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} watchers on {{ $labels.instance }} are behind their events.'
          description: Their clients see outdated data, and a compaction will cancel these watchers.
          runbook_url: docs/operating/runbook.md#watchersslow
      - alert: WritesSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_server_request_duration_seconds_bucket{job="etcd",type=~"Put|Txn|DeleteRange"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of write latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: First check the disks (LogSyncSlow) and the network between members (MembersFarApart).
          runbook_url: docs/operating/runbook.md#writesslow

      # Causes of latency
      - alert: LogSyncSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of fsync latency of the raft log on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: Every write waits for an fsync. Put the log on a separate disk (--wal-dir) or a faster one.
          runbook_url: docs/operating/runbook.md#logsyncslow
      - alert: ApplySlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(etcd_disk_backend_commit_duration_seconds_bucket{job="etcd"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of the time to apply a batch on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: All later writes wait. Look for very large transactions or deletions, and check the disk of the store.
          runbook_url: docs/operating/runbook.md#applyslow
      - alert: HeartbeatsLate
        expr: rate(etcd_server_heartbeat_send_failures_total{job="etcd"}[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The leader {{ $labels.instance }} sends its heartbeats late.
          description: Longer delays cause elections. Check its CPU limit and the load on its machine.
          runbook_url: docs/operating/runbook.md#heartbeatslate
      - alert: ReadsWaitForMemory
        expr: rate(sternpost_admission_total{job="etcd",outcome="delayed",reason="read_memory"}[5m]) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Large responses on {{ $labels.instance }} keep waiting for memory.
          description: Find the clients that list so much with `sternpost top`, or give the member more memory.
          runbook_url: docs/operating/runbook.md#readswaitformemory
      - alert: MembersFarApart
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, To, le)
          (rate(etcd_network_peer_round_trip_time_seconds_bucket{job="etcd"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The 99th percentile of the round trip from {{ $labels.instance }} to member {{ $labels.To }} is {{ $value | humanizeDuration }}.'
          description: Every write waits for the responses of a quorum.
          runbook_url: docs/operating/runbook.md#membersfarapart
      - alert: MemberBehind
        expr: >-
          max by (job) (etcd_server_proposals_committed_total{job="etcd"})
          - on (job) group_right () etcd_server_proposals_applied_total{job="etcd"} > 5000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is {{ $value | humanize }} entries behind.'
          description: Its serializable reads are outdated, and it can't become leader until it has caught up.
          runbook_url: docs/operating/runbook.md#memberbehind
      - alert: SnapshotsFail
        expr: sum by (job, To) (increase(etcd_network_snapshot_send_failures{job="etcd"}[30m])) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Snapshots for member {{ $labels.To }} keep failing.
          description: The member can't catch up. Check its free disk space and the network.
          runbook_url: docs/operating/runbook.md#snapshotsfail

      # Capacity
      - alert: AlarmRaised
        expr: max by (job, alarm_type) (etcd_debugging_server_alarms{job="etcd"}) > 0
        labels: {severity: critical}
        annotations:
          summary: The alarm {{ $labels.alarm_type }} is active.
          description: NOSPACE rejects writes until space was freed and the alarm was cleared (etcdctl alarm disarm). CORRUPT means that the data of members differs.
          runbook_url: docs/operating/runbook.md#alarmraised
      # A full volume raises no alarm.
      - alert: OutOfSpace
        expr: increase(sternpost_admission_total{job="etcd",outcome="refused",reason="space"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses writes for lack of space.'
          description: Its volume is full, or the store is at its quota.
          runbook_url: docs/operating/runbook.md#outofspace
      - alert: QuotaNearlyUsed
        expr: etcd_mvcc_db_total_size_in_bytes{job="etcd"} / (etcd_server_quota_backend_bytes{job="etcd"} > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the space quota is used on {{ $labels.instance }}.'
          description: At 100% all writes are rejected. Compact old revisions (--auto-compaction-retention), delete keys, or raise --quota-backend-bytes.
          runbook_url: docs/operating/runbook.md#quotanearlyused
      - alert: QuotaFullSoon
        expr: >-
          predict_linear(etcd_mvcc_db_total_size_in_bytes{job="etcd"}[4h], 4 * 3600)
          > (etcd_server_quota_backend_bytes{job="etcd"} > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.instance }} will exceed its space quota within four hours.
          description: Find the clients that write so much with `sternpost top`.
          runbook_url: docs/operating/runbook.md#quotafullsoon
      - alert: PrefixQuotaNearlyUsed
        expr: max by (job, prefix, kind) (sternpost_prefix_quota_used_percent{job="etcd"}) >= 90
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A prefix {{ with $labels.prefix }}({{ . }}) {{ end }}uses {{ $value }}% of its quota ({{ $labels.kind }}).
          description: At 100%, writes that grow the prefix fail, unless the rule only warns.
          runbook_url: docs/operating/runbook.md#prefixquotanearlyused
      - alert: FilesNearlyUsedUp
        expr: process_open_fds{job="etcd"} / process_max_fds{job="etcd"} > 0.7
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.'
          description: From about 80%, new clients have to wait. Raise the limit (ulimit -n), or find the clients that open so many connections.
          runbook_url: docs/operating/runbook.md#filesnearlyusedup
