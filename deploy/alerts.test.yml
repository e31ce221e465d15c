# Run with `promtool test rules deploy/alerts.test.yml`.
#
# Each case is healthy for an hour, after which no alert may fire. Then it has a fault, and at the
# end exactly the listed alerts must fire. Series have one sample a minute, from time 0 on.
rule_files: [alerts.yml]
# A long interval keeps the test quick.
evaluation_interval: 10m
tests:
  - name: the only member stops
    interval: 1m
    input_series:
      - {series: 'up{job="etcd",instance="a"}', values: 1x60 0x120}
    promql_expr_test:
      - &quiet {expr: 'ALERTS{alertstate="firing"}', eval_time: 1h, exp_samples: []}
      - &firing
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="ClusterDown"}', value: 1}
          - {labels: '{alertname="MemberDown"}', value: 1}
  - name: all targets vanish
    interval: 1m
    input_series:
      - {series: 'up{job="etcd",instance="a"}', values: 1x60 stale}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="ClusterDown"}', value: 1}]
  - name: one of five members stops
    interval: 1m
    input_series:
      - &up {series: 'up{job="etcd",instance="a"}', values: 1x180}
      - {series: 'up{job="etcd",instance="b"}', values: 1x180}
      - {series: 'up{job="etcd",instance="c"}', values: 1x180}
      - {series: 'up{job="etcd",instance="d"}', values: 1x180}
      - {series: 'up{job="etcd",instance="e"}', values: 1x60 0x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MemberDown"}', value: 1}]
  - name: a standby falls behind
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_learner_lag_seconds{job="etcd",instance="a",To="b"}', values: 2x60 2+60x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="LearnerLags"}', value: 1}]
  - name: one of three members stops
    interval: 1m
    input_series:
      - *up
      - {series: 'up{job="etcd",instance="b"}', values: 1x180}
      - {series: 'up{job="etcd",instance="c"}', values: 1x60 0x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="MemberDown"}', value: 1}
          - {labels: '{alertname="NoMemberToSpare"}', value: 1}
  - name: one of three members vanishes with its pod
    interval: 1m
    input_series:
      - *up
      - {series: 'up{job="etcd",instance="b"}', values: 1x180}
      - {series: 'up{job="etcd",instance="c"}', values: 1x60 stale}
      - {series: 'etcd_server_has_leader{job="etcd",instance="a"}', values: 1x180}
      - &sternpost {series: 'sternpost_member_stuck{job="etcd",instance="a"}', values: 0x180}
      - {series: 'etcd_network_active_peers{job="etcd",instance="a",Remote="b"}', values: 1x180}
      - {series: 'etcd_network_active_peers{job="etcd",instance="a",Remote="c"}', values: 1x60 0x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="MemberUnreachable"}', value: 1}
          - {labels: '{alertname="NoMemberToSpare"}', value: 1}
  - name: the link between two followers fails, and the etcd b still reports the removed d
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_has_leader{job="etcd",instance="a"}', values: 1x180}
      - *sternpost
      - {series: 'etcd_network_active_peers{job="etcd",instance="a",Remote="b"}', values: 1x180}
      - {series: 'etcd_network_active_peers{job="etcd",instance="a",Remote="c"}', values: 1x60 0x120}
      - {series: 'etcd_network_active_peers{job="etcd",instance="b",Remote="a"}', values: 1x180}
      - {series: 'etcd_network_active_peers{job="etcd",instance="b",Remote="c"}', values: 1x180}
      - {series: 'etcd_network_active_peers{job="etcd",instance="b",Remote="d"}', values: 0x180}
      - {series: 'etcd_server_has_leader{job="etcd",instance="b"}', values: 1x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MemberUnreachable"}', value: 1}]
  - name: a member without a leader blames no peer
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_has_leader{job="etcd",instance="a"}', values: 1x60 0x120}
      - *sternpost
      - {series: 'etcd_network_active_peers{job="etcd",instance="a",Remote="b"}', values: 1x60 0x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="NoLeader"}', value: 1}]
  - name: one restart, then a crash loop
    interval: 1m
    input_series:
      - *up
      - {series: 'process_start_time_seconds{job="etcd",instance="a"}', values: 0x40 1x19 2+1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MemberRestartsOften"}', value: 1}]
  - name: a process waits briefly, then for good
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_membership_waiting{job="etcd",instance="a"}', values: 0x57 1x122}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MemberCannotJoin"}', value: 1}]
  - name: one election, then many
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd",instance="a"}', values: 1x50 2x9 3+1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="LeaderChangesOften"}', value: 1}]
  - name: a disk hangs
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_member_stuck{job="etcd",instance="a"}', values: 0x60 1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MemberCannotWrite"}', value: 1}]
  - name: a certificate enters its last week
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_tls_certificate_expiry_timestamp_seconds{job="etcd",instance="a",side="client"}', values: 612000x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="CertificateExpiresSoon"}', value: 1}]
  - name: a CA enters its last two weeks
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_tls_ca_expiry_timestamp_seconds{job="etcd",instance="a",side="peer"}', values: 1216800x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="CaExpiresSoon"}', value: 1}]
  - name: the scrub finds damage once
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_scrub_damages_total{job="etcd",instance="a"}', values: 0x60 1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="DataDamaged"}', value: 1}]
  - name: the disk of the audit log fills
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_audit_lost_lines_total{job="etcd",instance="a"}', values: 0x60 1+1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="AuditLinesLost"}', value: 1}]
  - name: the pods of another cluster return
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_membership_conflicts{job="etcd",instance="a"}', values: 0x60 1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="TwoClusters"}', value: 1}]
  - name: hashes stop matching, but mixed mode has ended on b
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_mixed_mode{job="etcd",instance="a"}', values: 1x180}
      - {series: 'sternpost_mixed_hash_matched_timestamp_seconds{job="etcd",instance="a"}', values: -7200x180}
      - {series: 'sternpost_mixed_mode{job="etcd",instance="b"}', values: 0x180}
      - {series: 'sternpost_mixed_hash_matched_timestamp_seconds{job="etcd",instance="b"}', values: -86400x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MixedHashUnconfirmed"}', value: 1}]
  - name: uploads fail
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_backup_failing_since_timestamp_seconds{job="etcd",instance="a"}', values: 0x60 3660x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="BackupsFail"}', value: 1}]
  - name: no member takes the backups
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_backup_configured{job="etcd",instance="a"}', values: 1x180}
      - {series: 'sternpost_backup_active{job="etcd",instance="a"}', values: 1x60 0x120}
      - {series: 'sternpost_backup_last_success_timestamp_seconds{job="etcd",instance="a"}', values: 1x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="BackupsMissing"}', value: 1}]
  - name: old backups can't be deleted
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_backup_prune_failing{job="etcd",instance="a"}', values: 0x60 1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="BackupPruningFails"}', value: 1}]
  - name: the archive falls behind
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_backup_archive_lag_seconds{job="etcd",instance="a"}', values: 10x60 400x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="ArchiveBehind"}', value: 1}]
  - name: no backup for a day
    interval: 1m
    input_series:
      - {series: 'up{job="etcd",instance="a"}', values: 1x1620}
      - {series: 'sternpost_backup_last_success_timestamp_seconds{job="etcd",instance="a"}', values: 1x1620}
    promql_expr_test:
      - *quiet
      - <<: *firing
        eval_time: 27h
        exp_samples: [{labels: '{alertname="BackupOld"}', value: 1}]
  - name: clients' mistakes, then the server's errors
    interval: 1m
    input_series:
      - *up
      - {series: 'grpc_server_handled_total{job="etcd",instance="a",grpc_method="Txn",grpc_code="PermissionDenied"}', values: 0+60x180}
      - {series: 'grpc_server_handled_total{job="etcd",instance="a",grpc_method="Txn",grpc_code="Unavailable"}', values: 0x60 0+60x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="RequestsFail"}', value: 1}]
  - name: one refusal, then many
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="refused",reason="raft_backlog"}', values: 0x56 1x3 1+5x120}
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="delayed",reason="write_queue"}', values: 0+600x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="RequestsRefused"}', value: 1}]
  - name: a prefix is at its quota
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="refused",reason="prefix_quota"}', values: 0x60 0+5x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="RequestsRefused"}', value: 1}]
  - name: one rule slows a client, then another only warns
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="delayed",reason="rate_limit"}', values: 0+600x180}
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="warned",reason="rate_limit"}', values: 0x60 0+5x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="RateLimitExceeded"}', value: 1}]
  - name: proposals fail
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_proposals_failed_total{job="etcd",instance="a"}', values: 0x60 0+60x120}
      - {series: 'etcd_server_read_indexes_failed_total{job="etcd",instance="a"}', values: 0+1x180}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="ProposalsFail"}', value: 1}]
  - name: a watcher catches up, then falls behind for good
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_debugging_mvcc_slow_watcher_total{job="etcd",instance="a"}', values: 0x55 1x124}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="WatchersSlow"}', value: 1}]
  - name: writes take a second
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd",instance="a",type="Txn",le="0.008"}', values: 0+600x60 36000x120}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd",instance="a",type="Txn",le="1"}', values: 0+600x181}
      - {series: 'etcd_server_request_duration_seconds_bucket{job="etcd",instance="a",type="Txn",le="+Inf"}', values: 0+600x181}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="WritesSlow"}', value: 1}]
  - name: syncs become slow
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="a",le="0.008"}', values: 0+600x60 36000x120}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="a",le="0.25"}', values: 0+600x181}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="a",le="+Inf"}', values: 0+600x181}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="LogSyncSlow"}', value: 1}]
  - name: batches become slow
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd",instance="a",le="0.008"}', values: 0+600x60 36000x120}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd",instance="a",le="1"}', values: 0+600x181}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd",instance="a",le="+Inf"}', values: 0+600x181}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="ApplySlow"}', value: 1}]
  - name: the leader lacks CPU time
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_heartbeat_send_failures_total{job="etcd",instance="a"}', values: 0+1x60 60+60x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="HeartbeatsLate"}', value: 1}]
  - name: lists wait for memory
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="delayed",reason="read_memory"}', values: 0+1x60 60+60x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="ReadsWaitForMemory"}', value: 1}]
  - name: the network becomes slow
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd",instance="a",To="b",le="0.008"}', values: 0+600x60 36000x120}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd",instance="a",To="b",le="0.25"}', values: 0+600x181}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd",instance="a",To="b",le="+Inf"}', values: 0+600x181}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MembersFarApart"}', value: 1}]
  - name: a follower stops applying
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_proposals_committed_total{job="etcd",instance="a"}', values: 0+1000x180}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="b"}', values: 0+1000x60 60000x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="MemberBehind"}', value: 1}]
  - name: one snapshot fails, then all do
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_network_snapshot_send_failures{job="etcd",instance="a",To="b"}', values: 0x40 1x19 2+1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="SnapshotsFail"}', value: 1}]
  - name: an alarm is raised
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_debugging_server_alarms{job="etcd",instance="a",alarm_type="NOSPACE"}', values: _x61 1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="AlarmRaised"}', value: 1}]
  - name: a volume is full
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_admission_total{job="etcd",instance="a",outcome="refused",reason="space"}', values: 0x60 0+1x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="OutOfSpace"}', value: 1}]
  - name: the store grows a little
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_quota_backend_bytes{job="etcd",instance="a"}', values: 1000x180}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd",instance="a"}', values: 790x60 810x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="QuotaNearlyUsed"}', value: 1}]
  - name: the store grows fast
    interval: 1m
    input_series:
      - *up
      - {series: 'etcd_server_quota_backend_bytes{job="etcd",instance="a"}', values: 1000x180}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd",instance="a"}', values: 100x60 100+5x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="QuotaFullSoon"}', value: 1}]
  - name: a prefix grows
    interval: 1m
    input_series:
      - *up
      - {series: 'sternpost_prefix_quota_used_percent{job="etcd",instance="a",prefix="/a/",kind="quota-keys"}', values: 89x60 90x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="PrefixQuotaNearlyUsed"}', value: 1}]
  - name: clients open many connections
    interval: 1m
    input_series:
      - *up
      - {series: 'process_max_fds{job="etcd",instance="a"}', values: 1024x180}
      - {series: 'process_open_fds{job="etcd",instance="a"}', values: 100x60 800x120}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples: [{labels: '{alertname="FilesNearlyUsedUp"}', value: 1}]
