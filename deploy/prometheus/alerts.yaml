# Alert rules for Prometheus. Load this file with rule_files. The rules apply to every job
# that scrapes Concord members. Use one job per cluster. Alerts on durations read classic
# histograms, or native ones if Prometheus stores only these. 'make check SUITE=telemetry' checks
# the rules.
groups:
  - name: concord
    rules:
      - alert: ConcordNoLeader
        expr: 'max by (job) (concord_leader_known) == 0'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: 'The cluster has no leader. It rejects all writes and linearizable reads.'
          next: 'Run ''concord cluster status'' on any member. The output shows how many voters are missing and which members to start.'
      - alert: ConcordDown
        expr: 'max by (job) (present_over_time(concord_up_seconds[1d])) unless on (job) concord_up_seconds'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus receives no metrics from any member of the cluster.'
          next: 'Check that the members run and that Prometheus can reach their client addresses.'
      - alert: ConcordMemberWithoutLeader
        expr: 'concord_leader_known == 0 and on (job) max by (job) (concord_leader_known) == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A member has no leader, but other members of the cluster have one. It probably cannot reach them.'
          next: 'Check that the member can reach the peer addresses of the other members, and read its log output.'
      - alert: ConcordMajorityAtRisk
        expr: 'concord_voters > 2 and concord_voters_connected <= floor(concord_voters / 2) + 1 and on (job, instance) concord_role{role="leader"} == 1 or concord_voters > 2 and concord_failures_tolerated == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'If one more voter fails, the cluster rejects all writes.'
          next: 'Run ''concord cluster status'' to find the missing members. Restart or replace them.'
      - alert: ConcordMemberDown
        expr: 'concord_peer_connected == 0 and on (job, instance) concord_role{role="leader"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The leader is not connected to {{ $labels.peer }}.'
          next: 'Restart {{ $labels.peer }}. If it is permanently lost, run ''concord cluster remove {{ $labels.peer }}''.'
      - alert: ConcordZoneCritical
        expr: 'concord_zones_critical > 0 and concord_zones > 2 and on (job, instance) concord_role{role="leader"} == 1'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has three or more zones, but the loss of one zone would stop it.'
          next: 'Run concord cluster status to find the zone, and start the missing members of the other zones.'
      - alert: ConcordMemberBehind
        expr: 'concord_peer_lag_entries > 10000'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.peer }} is {{ $value }} log entries behind the leader.'
          next: 'Check its log write latency and the round-trip time to it. If a member is too far behind, the leader sends it a snapshot.'
      - alert: ConcordTooManyLeaderChanges
        expr: 'max by (job) (increase(concord_leader_changes_total[15m])) >= 4'
        labels:
          severity: warning
        annotations:
          summary: 'The leader changed {{ $value }} times in 15 minutes.'
          next: 'Check the disk latency of the members and the round-trip times between them. In a slow network, increase --election-timeout.'
      - alert: ConcordWritesFail
        expr: 'sum by (job, instance) (rate(concord_proposals_failed_total[5m])) > 1'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} writes per second fail because of a missing leader, a timeout or a resource limit.'
          next: 'Run ''concord cluster status'' to find the cause. The metric concord_api_calls_total shows the results that the clients received.'
      - alert: ConcordWritesSlow
        expr: 'histogram_quantile(0.99, sum by (job, instance, le) (rate(concord_api_seconds_bucket{operation=~"put.*|delete.*|txn"}[5m]))) > 0.5 or histogram_quantile(0.99, sum by (job, instance) (rate(concord_api_seconds{operation=~"put.*|delete.*|txn"}[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '1 % of the writes take longer than {{ $value }} s.'
          next: 'Check concord_write_phase_seconds. A slow phase ''log'' means a slow disk on this member. A slow phase ''replicate'' means slow peers or a slow network.'
      - alert: ConcordDiskStalled
        expr: 'concord_disk_stalled == 1 or increase(concord_disk_stalls_total[5m]) > 0'
        labels:
          severity: critical
        annotations:
          summary: 'A log write is taking longer than the election timeout.'
          next: 'Find the cause of the slow disk, or replace the disk. If possible, the leadership has moved to another member.'
      - alert: ConcordDiskSlow
        expr: 'histogram_quantile(0.99, sum by (job, instance, le) (rate(concord_log_write_seconds_bucket[5m]))) > 0.1 or histogram_quantile(0.99, sum by (job, instance) (rate(concord_log_write_seconds[5m]))) > 0.1'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '1 % of the log writes take longer than {{ $value }} s.'
          next: 'Use a separate disk with fast fsync for the data directory. Each write waits for the disks of a majority of the members.'
      - alert: ConcordDiskFull
        expr: 'concord_disk_full == 1'
        labels:
          severity: critical
        annotations:
          summary: 'The disk of the data directory is full. The member rejects puts.'
          next: 'Free disk space. Until then, the member uses reserved space for deletes and compactions.'
      - alert: ConcordDiskFilling
        expr: 'concord_disk_free_bytes < 1e9 or concord_disk_free_bytes and predict_linear(concord_disk_free_bytes[1h], 4 * 3600) < 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of the data directory has only {{ $value | humanize1024 }}B free, or will be full within four hours.'
          next: 'Free disk space or use a larger disk. The log and the snapshots together need about three times the size of the data.'
      - alert: ConcordMemoryFull
        expr: 'concord_memory_full == 1'
        labels:
          severity: critical
        annotations:
          summary: 'The memory limit is reached. If no majority of the voters has room, all members reject writes that need more memory.'
          next: 'Delete keys, retain fewer old revisions, or increase the memory limit of the members (--memory-limit).'
      - alert: ConcordMemoryNearLimit
        expr: 'concord_memory_used_bytes > 0.85 * concord_memory_limit_bytes and concord_memory_limit_bytes > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The member uses {{ $value | humanize1024 }}B of memory, more than 85 % of its memory limit.'
          next: 'Check concord_data_bytes and concord_state_memory_bytes to find what uses the memory.'
      - alert: ConcordMembersDiffer
        expr: 'max by (job) (concord_alarm{alarm=~"CORRUPT|DIVERGENT"}) > 0'
        labels:
          severity: critical
        annotations:
          summary: 'Members have different data, although they applied the same log entries.'
          next: 'Run ''concord cluster status'' to find the member with the wrong data. Start this member with --rejoin, which also clears the alarm.'
      - alert: ConcordNoSpaceAlarm
        expr: 'max by (job) (concord_alarm{alarm="NOSPACE"}) > 0'
        labels:
          severity: critical
        annotations:
          summary: 'The alarm NOSPACE is active. The cluster accepts only deletes and compactions.'
          next: 'Delete keys or compact old revisions. Then run ''concord alarm clear''.'
      - alert: ConcordClockOff
        expr: 'abs(concord_clock_seconds - timestamp(concord_clock_seconds)) > 5'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The clock of a member differs from the clock of Prometheus by {{ $value }} s.'
          next: 'Synchronize the clock with a time server. Leases do not depend on the clock, but certificates, JSON Web Tokens and log timestamps do.'
      - alert: ConcordCertificateEnds
        expr: 'concord_certificate_expiry_timestamp_seconds - time() < 14 * 86400'
        labels:
          severity: warning
        annotations:
          summary: 'The server certificate for clients expires in {{ $value | humanizeDuration }}.'
          next: 'Replace the certificate file by renaming a new file over it. New connections use the new certificate without a restart.'
      - alert: ConcordAuthDenied
        expr: 'sum by (job) (increase(concord_auth_decisions_total{decision!="login"}[5m])) > 100'
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} logins or calls were rejected in five minutes.'
          next: 'concord doctor names the callers. ''concord can'' shows the rule that denies a request.'
      - alert: ConcordLimitHit
        expr: 'sum by (job, instance, limit) (increase(concord_limit_hits_total[5m])) > 100'
        for: 5m
        labels:
          severity: info
        annotations:
          summary: 'The limit "{{ $labels.limit }}" was reached {{ $value }} times in five minutes.'
          next: 'Find the client that sends too many or too large requests, or increase the limit.'
      - alert: ConcordSnapshotFails
        expr: 'increase(concord_snapshot_errors_total[1h]) > 0'
        labels:
          severity: warning
        annotations:
          summary: 'A snapshot failed. The log grows until a snapshot succeeds.'
          next: 'Find the error in the log output of the member. The most frequent cause is a full disk.'
      - alert: ConcordBackupFailed
        expr: 'increase(concord_backup_errors_total[1h]) > 0'
        labels:
          severity: warning
        annotations:
          summary: 'A backup failed.'
          next: 'For a scheduled backup, ''concord cluster status'' shows the cause. Otherwise, find the cause, and run ''concord backup create'' again.'
      # With scheduled backups, ConcordScheduledBackupOld applies instead: its metric survives the restart of a leader.
      - alert: ConcordBackupOld
        expr: '(time() - max by (job) (concord_backup_last_timestamp_seconds) > 26 * 3600) and on (job) max by (job) (concord_up_seconds) > 26 * 3600 unless on (job) concord_scheduled_backup_interval_seconds'
        labels:
          severity: info
        annotations:
          summary: 'The last backup is more than a day old.'
          next: 'Run ''concord backup create''. It does not interrupt the cluster. Schedule regular backups.'
      - alert: ConcordScheduledBackupFails
        expr: 'max by (job) (concord_scheduled_backup_failing) == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Scheduled backups have failed for five minutes.'
          next: '''concord cluster status'' shows the cause. The leader catches up when the destination works again.'
      - alert: ConcordScheduledBackupOld
        expr: 'time() - max by (job) (concord_scheduled_backup_verified_timestamp_seconds) > 2 * max by (job) (concord_scheduled_backup_interval_seconds) + 600'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'The last verified backup is too old, or none exists.'
          next: '''concord cluster status'' shows the cause. Check the destination and the log output of the leader.'
      - alert: ConcordScheduledUploadOld
        expr: 'time() - max by (job) (concord_scheduled_backup_upload_timestamp_seconds) > 600'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'No changes were uploaded for ten minutes, so a restore would lose them.'
          next: '''concord cluster status'' shows the cause. Check the destination, and that all members have --backup-to.'
      - alert: ConcordQuotaNearlyFull
        expr: 'max by (job, prefix, limit) (concord_quota_used_ratio) >= 0.8'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The prefix {{ $labels.prefix }} uses at least 80 % of its quota.'
          next: 'Find its largest keys with concord du, or raise the limit with concord quota set.'
      - alert: ConcordWatchBehind
        expr: 'concord_watch_lag_revisions > 10000'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'A watch is {{ $value }} revisions behind, because its client does not read the events.'
          next: 'concord doctor names the client. If a compaction removes revisions that the watch needs, the client must start a new watch.'
      - alert: ConcordFinding
        expr: 'max by (job, kind) (concord_findings{severity!="info"}) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has a problem of the kind {{ $labels.kind }}.'
          next: 'Run concord doctor.'
