# Tests of alerts.yaml, for 'promtool test rules'. Each alert fires with the values that it
# is made for, and does not fire before.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'concord_leader_known{job="concord",instance="n1"}'
        values: "1 1 0x20"
      - series: 'concord_leader_known{job="concord",instance="n2"}'
        values: "1 1 0x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordNoLeader
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "The cluster has no leader. It rejects all writes and linearizable reads."
              next: "Run 'concord cluster status' on any member. The output shows how many voters are missing and which members to start."
  - interval: 1m
    input_series:
      - series: 'concord_up_seconds{job="concord",instance="n1"}'
        values: "60 120 stale"
      - series: 'concord_up_seconds{job="concord",instance="n2"}'
        values: "60 120 180 stale"
    alert_rule_test:
      - eval_time: 3m
        alertname: ConcordDown
        exp_alerts: []
      - eval_time: 20h
        alertname: ConcordDown
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "Prometheus receives no metrics from any member of the cluster."
              next: "Check that the members run and that Prometheus can reach their client addresses."
  - interval: 1m
    input_series:
      - series: 'concord_disk_free_bytes{job="concord",instance="n1"}'
        values: "60e9-1e9x30"
    alert_rule_test:
      - eval_time: 20m
        alertname: ConcordDiskFilling
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "The disk of the data directory has only 37.25GiB free, or will be full within four hours."
              next: "Free disk space or use a larger disk. The log and the snapshots together need about three times the size of the data."
  - interval: 1m
    input_series:
      - series: 'concord_leader_known{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_leader_known{job="concord",instance="n2"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMemberWithoutLeader
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "A member has no leader, but other members of the cluster have one. It probably cannot reach them."
              next: "Check that the member can reach the peer addresses of the other members, and read its log output."
  - interval: 1m
    input_series:
      - series: 'concord_voters{job="concord",instance="n1"}'
        values: "3x20"
      - series: 'concord_voters_connected{job="concord",instance="n1"}'
        values: "2x20"
      - series: 'concord_role{job="concord",instance="n1",role="leader"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMajorityAtRisk
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "If one more voter fails, the cluster rejects all writes."
              next: "Run 'concord cluster status' to find the missing members. Restart or replace them."
  - interval: 1m
    input_series:
      - series: 'concord_peer_connected{job="concord",instance="n1",peer="n2"}'
        values: "0x20"
      - series: 'concord_role{job="concord",instance="n1",role="leader"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMemberDown
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "peer": "n2", "severity": "warning"}
            exp_annotations:
              summary: "The leader is not connected to n2."
              next: "Restart n2. If it is permanently lost, run 'concord cluster remove n2'."
  - interval: 1m
    input_series:
      - series: 'concord_peer_lag_entries{job="concord",instance="n1",peer="n2"}'
        values: "20000x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMemberBehind
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "peer": "n2", "severity": "warning"}
            exp_annotations:
              summary: "n2 is 20000 log entries behind the leader."
              next: "Check its log write latency and the round-trip time to it. If a member is too far behind, the leader sends it a snapshot."
  - interval: 1m
    input_series:
      - series: 'concord_leader_changes_total{job="concord",instance="n1"}'
        values: "0 1 2 3 4 5 6 7 8x20"
    alert_rule_test:
      - eval_time: 12m
        alertname: ConcordTooManyLeaderChanges
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "The leader changed 8 times in 15 minutes."
              next: "Check the disk latency of the members and the round-trip times between them. In a slow network, increase --election-timeout."
  - interval: 1m
    input_series:
      - series: 'concord_proposals_failed_total{job="concord",instance="n1"}'
        values: "0+600x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordWritesFail
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "10 writes per second fail because of a missing leader, a timeout or a resource limit."
              next: "Run 'concord cluster status' to find the cause. The metric concord_api_calls_total shows the results that the clients received."
  - interval: 1m
    input_series:
      - series: 'concord_api_seconds_bucket{job="concord",instance="n1",le="0.512",operation="put"}'
        values: "0+1x30"
      - series: 'concord_api_seconds_bucket{job="concord",instance="n1",le="1.024",operation="put"}'
        values: "0+100x30"
      - series: 'concord_api_seconds_bucket{job="concord",instance="n1",le="+Inf",operation="put"}'
        values: "0+100x30"
    alert_rule_test:
      - eval_time: 20m
        alertname: ConcordWritesSlow
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "1 % of the writes take longer than 1.0188282828282829 s."
              next: "Check concord_write_phase_seconds. A slow phase 'log' means a slow disk on this member. A slow phase 'replicate' means slow peers or a slow network."
  - interval: 1m
    input_series:
      - series: 'concord_disk_stalled{job="concord",instance="n1"}'
        values: "0 0 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordDiskStalled
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "A log write is taking longer than the election timeout."
              next: "Find the cause of the slow disk, or replace the disk. If possible, the leadership has moved to another member."
  - interval: 1m
    input_series:
      - series: 'concord_log_write_seconds_bucket{job="concord",instance="n1",le="0.128"}'
        values: "0+1x30"
      - series: 'concord_log_write_seconds_bucket{job="concord",instance="n1",le="0.256"}'
        values: "0+100x30"
      - series: 'concord_log_write_seconds_bucket{job="concord",instance="n1",le="+Inf"}'
        values: "0+100x30"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordDiskSlow
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "1 % of the log writes take longer than 0.2547070707070707 s."
              next: "Use a separate disk with fast fsync for the data directory. Each write waits for the disks of a majority of the members."
  - interval: 1m
    input_series:
      - series: 'concord_disk_full{job="concord",instance="n1"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordDiskFull
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "The disk of the data directory is full. The member rejects puts."
              next: "Free disk space. Until then, the member uses reserved space for deletes and compactions."
  - interval: 1m
    input_series:
      - series: 'concord_disk_free_bytes{job="concord",instance="n1"}'
        values: "900000000x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordDiskFilling
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "The disk of the data directory has only 858.3MiB free, or will be full within four hours."
              next: "Free disk space or use a larger disk. The log and the snapshots together need about three times the size of the data."
  - interval: 1m
    input_series:
      - series: 'concord_memory_full{job="concord",instance="n1"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMemoryFull
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "The memory limit is reached. If no majority of the voters has room, all members reject writes that need more memory."
              next: "Delete keys, retain fewer old revisions, or increase the memory limit of the members (--memory-limit)."
  - interval: 1m
    input_series:
      - series: 'concord_memory_used_bytes{job="concord",instance="n1"}'
        values: "900x20"
      - series: 'concord_memory_limit_bytes{job="concord",instance="n1"}'
        values: "1000x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordMemoryNearLimit
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "The member uses 900B of memory, more than 85 % of its memory limit."
              next: "Check concord_data_bytes and concord_state_memory_bytes to find what uses the memory."
  - interval: 1m
    input_series:
      - series: 'concord_alarm{job="concord",instance="n1",alarm="CORRUPT"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMembersDiffer
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "Members have different data, although they applied the same log entries."
              next: "Run 'concord cluster status' to find the member with the wrong data. Start this member with --rejoin, which also clears the alarm."
  - interval: 1m
    input_series:
      - series: 'concord_alarm{job="concord",instance="n1",alarm="DIVERGENT"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordMembersDiffer
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "Members have different data, although they applied the same log entries."
              next: "Run 'concord cluster status' to find the member with the wrong data. Start this member with --rejoin, which also clears the alarm."
  - interval: 1m
    input_series:
      - series: 'concord_alarm{job="concord",instance="n1",alarm="NOSPACE"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordNoSpaceAlarm
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "The alarm NOSPACE is active. The cluster accepts only deletes and compactions."
              next: "Delete keys or compact old revisions. Then run 'concord alarm clear'."
  - interval: 1m
    input_series:
      - series: 'concord_clock_seconds{job="concord",instance="n1"}'
        values: "100+60x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordClockOff
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "The clock of a member differs from the clock of Prometheus by 100 s."
              next: "Synchronize the clock with a time server. Leases do not depend on the clock, but certificates, JSON Web Tokens and log timestamps do."
  - interval: 1m
    input_series:
      - series: 'concord_certificate_expiry_timestamp_seconds{job="concord",instance="n1"}'
        values: "86400x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordCertificateEnds
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "The server certificate for clients expires in 23h 55m 0s."
              next: "Replace the certificate file by renaming a new file over it. New connections use the new certificate without a restart."
  - interval: 1m
    input_series:
      - series: 'concord_auth_decisions_total{job="concord",instance="n1",decision="login_failed"}'
        values: "0+100x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordAuthDenied
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "500 logins or calls were rejected in five minutes."
              next: "concord doctor names the callers. 'concord can' shows the rule that denies a request."
  - interval: 1m
    input_series:
      - series: 'concord_limit_hits_total{job="concord",instance="n1",limit="rate"}'
        values: "0+100x30"
    alert_rule_test:
      - eval_time: 20m
        alertname: ConcordLimitHit
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "limit": "rate", "severity": "info"}
            exp_annotations:
              summary: "The limit \"rate\" was reached 500 times in five minutes."
              next: "Find the client that sends too many or too large requests, or increase the limit."
  - interval: 1m
    input_series:
      - series: 'concord_snapshot_errors_total{job="concord",instance="n1"}'
        values: "0 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordSnapshotFails
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "A snapshot failed. The log grows until a snapshot succeeds."
              next: "Find the error in the log output of the member. The most frequent cause is a full disk."
  - interval: 1m
    input_series:
      - series: 'concord_backup_errors_total{job="concord",instance="n1"}'
        values: "0 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordBackupFailed
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "A backup failed."
              next: "For a scheduled backup, 'concord cluster status' shows the cause. Otherwise, find the cause, and run 'concord backup create' again."
  - interval: 1m
    input_series:
      - series: 'concord_backup_last_timestamp_seconds{job="concord",instance="n1"}'
        values: "0x1700"
      - series: 'concord_up_seconds{job="concord",instance="n1"}'
        values: "100000x1700"
    alert_rule_test:
      - eval_time: 1600m
        alertname: ConcordBackupOld
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "info"}
            exp_annotations:
              summary: "The last backup is more than a day old."
              next: "Run 'concord backup create'. It does not interrupt the cluster. Schedule regular backups."
  - interval: 1m
    input_series:
      - series: 'concord_watch_lag_revisions{job="concord",instance="n1"}'
        values: "20000x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordWatchBehind
        exp_alerts:
          - exp_labels: {"instance": "n1", "job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "A watch is 20000 revisions behind, because its client does not read the events."
              next: "concord doctor names the client. If a compaction removes revisions that the watch needs, the client must start a new watch."

  - interval: 1m
    input_series:
      - series: 'concord_findings{job="concord",instance="n1",kind="queue",severity="warning"}'
        values: "1x20"
      - series: 'concord_findings{job="concord",instance="n1",kind="copy",severity="info"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: ConcordFinding
        exp_alerts:
          - exp_labels: {"job": "concord", "kind": "queue", "severity": "warning"}
            exp_annotations:
              summary: "The cluster has a problem of the kind queue."
              next: "Run concord doctor."

  # A cluster that is well: none fires.
  - interval: 1m
    input_series:
      - series: 'concord_leader_known{job="concord",instance="n1"}'
        values: "1x20"
      - series: 'concord_voters{job="concord",instance="n1"}'
        values: "3x20"
      - series: 'concord_voters_connected{job="concord",instance="n1"}'
        values: "3x20"
      - series: 'concord_role{job="concord",instance="n1",role="leader"}'
        values: "1x20"
      - series: 'concord_peer_connected{job="concord",instance="n1",peer="n2"}'
        values: "1x20"
      - series: 'concord_peer_lag_entries{job="concord",instance="n1",peer="n2"}'
        values: "3x20"
      - series: 'concord_leader_changes_total{job="concord",instance="n1"}'
        values: "1x20"
      - series: 'concord_disk_stalled{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_disk_stalls_total{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_disk_full{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_disk_free_bytes{job="concord",instance="n1"}'
        values: "50000000000x20"
      - series: 'concord_memory_full{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_memory_used_bytes{job="concord",instance="n1"}'
        values: "500x20"
      - series: 'concord_memory_limit_bytes{job="concord",instance="n1"}'
        values: "1000x20"
      - series: 'concord_alarm{job="concord",instance="n1",alarm="CORRUPT"}'
        values: "0x20"
      - series: 'concord_alarm{job="concord",instance="n1",alarm="NOSPACE"}'
        values: "0x20"
      - series: 'concord_snapshot_errors_total{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_backup_errors_total{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_watch_lag_revisions{job="concord",instance="n1"}'
        values: "2x20"
      - series: 'concord_up_seconds{job="concord",instance="n1"}'
        values: "3600x20"
      - series: 'concord_backup_last_timestamp_seconds{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_certificate_expiry_timestamp_seconds{job="concord",instance="n1"}'
        values: "9000000000x20"
      - series: 'concord_proposals_failed_total{job="concord",instance="n1"}'
        values: "0x20"
      - series: 'concord_clock_seconds{job="concord",instance="n1"}'
        values: "0+60x20"
      - series: 'concord_auth_decisions_total{job="concord",instance="n1",decision="denied"}'
        values: "0+1x20"
      - series: 'concord_limit_hits_total{job="concord",instance="n1",limit="rate"}'
        values: "0+1x20"
      - series: 'concord_log_write_seconds_bucket{job="concord",instance="n1",le="0.064"}'
        values: "0+100x20"
      - series: 'concord_log_write_seconds_bucket{job="concord",instance="n1",le="+Inf"}'
        values: "0+100x20"
      - series: 'concord_api_seconds_bucket{job="concord",instance="n1",operation="put",le="0.064"}'
        values: "0+100x20"
      - series: 'concord_api_seconds_bucket{job="concord",instance="n1",operation="put",le="+Inf"}'
        values: "0+100x20"
    alert_rule_test:
      - eval_time: 19m
        alertname: ConcordDown
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordNoLeader
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMemberWithoutLeader
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMajorityAtRisk
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMemberDown
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMemberBehind
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordTooManyLeaderChanges
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordWritesFail
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordWritesSlow
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordDiskStalled
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordDiskSlow
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordDiskFull
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordDiskFilling
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMemoryFull
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMemoryNearLimit
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordMembersDiffer
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordNoSpaceAlarm
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordClockOff
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordCertificateEnds
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordAuthDenied
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordLimitHit
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordSnapshotFails
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordBackupFailed
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordBackupOld
        exp_alerts: []
      - eval_time: 19m
        alertname: ConcordWatchBehind
        exp_alerts: []
      - eval_time: 20m
        alertname: ConcordFinding
        exp_alerts: []
  # The member that stored the last scheduled backup was restarted, so no running member has created a backup.
  - interval: 1m
    input_series:
      - series: 'concord_backup_last_timestamp_seconds{job="concord",instance="n1"}'
        values: "0x1700"
      - series: 'concord_up_seconds{job="concord",instance="n1"}'
        values: "100000x1700"
      - series: 'concord_scheduled_backup_interval_seconds{job="concord",instance="n1"}'
        values: "21600x1700"
    alert_rule_test:
      - eval_time: 1600m
        alertname: ConcordBackupOld
        exp_alerts: []
  # The leader n1 creates a backup every hour until its destination fails after three hours. n2 is a follower.
  - interval: 1m
    input_series:
      - series: 'concord_scheduled_backup_verified_timestamp_seconds{job="concord",instance="n1"}'
        values: "0x59 3600x59 7200x59 10800x200"
      - series: 'concord_scheduled_backup_upload_timestamp_seconds{job="concord",instance="n1"}'
        values: "0+60x180 10800x200"
      - series: 'concord_scheduled_backup_failing{job="concord",instance="n1"}'
        values: "0x180 1x200"
      - series: 'concord_scheduled_backup_interval_seconds{job="concord",instance="n1"}'
        values: "3600x380"
      - series: 'concord_scheduled_backup_verified_timestamp_seconds{job="concord",instance="n2"}'
        values: "0x380"
      - series: 'concord_scheduled_backup_upload_timestamp_seconds{job="concord",instance="n2"}'
        values: "0x380"
      - series: 'concord_scheduled_backup_failing{job="concord",instance="n2"}'
        values: "0x380"
      - series: 'concord_scheduled_backup_interval_seconds{job="concord",instance="n2"}'
        values: "3600x380"
    alert_rule_test:
      - eval_time: 179m
        alertname: ConcordScheduledBackupFails
        exp_alerts: []
      - eval_time: 179m
        alertname: ConcordScheduledBackupOld
        exp_alerts: []
      - eval_time: 179m
        alertname: ConcordScheduledUploadOld
        exp_alerts: []
      - eval_time: 184m
        alertname: ConcordScheduledBackupFails
        exp_alerts: []
      - eval_time: 187m
        alertname: ConcordScheduledBackupFails
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "warning"}
            exp_annotations:
              summary: "Scheduled backups have failed for five minutes."
              next: "'concord cluster status' shows the cause. The leader catches up when the destination works again."
      - eval_time: 194m
        alertname: ConcordScheduledUploadOld
        exp_alerts: []
      - eval_time: 197m
        alertname: ConcordScheduledUploadOld
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "No changes were uploaded for ten minutes, so a restore would lose them."
              next: "'concord cluster status' shows the cause. Check the destination, and that all members have --backup-to."
      - eval_time: 319m
        alertname: ConcordScheduledBackupOld
        exp_alerts: []
      - eval_time: 322m
        alertname: ConcordScheduledBackupOld
        exp_alerts:
          - exp_labels: {"job": "concord", "severity": "critical"}
            exp_annotations:
              summary: "The last verified backup is too old, or none exists."
              next: "'concord cluster status' shows the cause. Check the destination and the log output of the leader."
  - interval: 1m
    input_series:
      - {series: 'concord_zones{job="concord", instance="n1"}', values: '3x30'}
      - {series: 'concord_zones_critical{job="concord", instance="n1"}', values: '0x4 1x25'}
      - {series: 'concord_role{job="concord", instance="n1", role="leader"}', values: '1x30'}
    alert_rule_test:
      - eval_time: 18m
        alertname: ConcordZoneCritical
        exp_alerts: []
      - eval_time: 22m
        alertname: ConcordZoneCritical
        exp_alerts:
          - exp_labels: {"job": "concord", "instance": "n1", "severity": "warning"}
            exp_annotations:
              summary: "The cluster has three or more zones, but the loss of one zone would stop it."
              next: "Run concord cluster status to find the zone, and start the missing members of the other zones."
  - interval: 1m
    input_series:
      - {series: 'concord_quota_used_ratio{job="concord", instance="n1", prefix="a/", limit="keys"}', values: '0.79x5 0.8x5'}
    alert_rule_test:
      - eval_time: 5m
        alertname: ConcordQuotaNearlyFull
        exp_alerts: []
      - eval_time: 9m
        alertname: ConcordQuotaNearlyFull
        exp_alerts:
          - exp_labels: {"job": "concord", "prefix": "a/", "limit": "keys", "severity": "warning"}
            exp_annotations:
              summary: "The prefix a/ uses at least 80 % of its quota."
              next: "Find its largest keys with concord du, or raise the limit with concord quota set."
