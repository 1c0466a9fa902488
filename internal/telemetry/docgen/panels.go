package main

const legendInstance, legendPeer = "{{instance}}", "{{instance}} to {{peer}}"

// dashboard contains the rows of the dashboard.
var dashboard = []row{
	{"Cluster", []panel{
		{"Leader", "The leader, and the members that know it. If no line is at 1, the cluster has no leader.", "none", []series{
			{`concord_role{role="leader",$L}`, legendInstance + " is the leader"},
			{`concord_leader_known$S`, legendInstance + " knows the leader"},
		}},
		{
			"Connected voters",
			"Number of voters that each member is connected to. With fewer voters than a majority, the cluster has no leader. " +
				"With exactly a majority, one more failure stops all writes.",
			"none", []series{
				{`concord_voters_connected$S`, legendInstance},
				{`max(concord_voters$S)`, "voters"},
				{`floor(max(concord_voters$S) / 2) + 1`, "majority"},
				{`max(concord_failures_tolerated$S)`, "failures tolerated"},
			},
		},
		{
			"Leader changes per hour",
			"If there are more than a few changes per hour, disks or network are too slow for the election timeout.",
			"none", []series{
				{`increase(concord_leader_changes_total$S[1h])`, legendInstance},
				{`changes(concord_term$S[1h])`, legendInstance + " terms"},
			},
		},
		{"Alarms and discovery", "Members with an active alarm, and processes and problems that discovery found.", "none", []series{
			{`max by (alarm) (concord_alarm$S)`, "{{alarm}}"},
			{`max by (kind) (concord_discovery_processes$S)`, "discovery: {{kind}}"},
		}},
		{"Uptime", "Time since each member started.", "s", []series{{`concord_up_seconds$S`, legendInstance}}},
		{"Versions and learners", "", "none", []series{{`max(concord_learners$S)`, "learners"}, {`concord_info$S`, "{{name}} {{version}}"}}},
		{"Zones", "The loss of a critical zone would stop the cluster.", "none", []series{
			{`max(concord_zones$S)`, "zones"}, {`max(concord_zones_critical$S)`, "critical"},
		}},
		{"Membership changes per hour", "", "none", []series{
			{`sum by (change) (increase(concord_membership_changes_total$S[1h]))`, "{{change}}"},
		}},
		{"Clocks", "Difference between the clock of each machine and that of Prometheus, in either direction.", "s", []series{
			{`abs(concord_clock_seconds$S - timestamp(concord_clock_seconds$S))`, legendInstance},
		}},
		{"Speed of the cluster time", "Seconds of cluster time per second. The value is 1 while clients write.", "none", []series{
			{`deriv(concord_cluster_time_seconds$S[5m])`, legendInstance},
		}},
	}},
	{"Requests", []panel{
		{"Calls per second", "", "ops", []series{{rate("concord_api_calls_total", "operation"), "{{operation}}"}}},
		{"Failed calls per second", "", "ops", []series{
			{`sum by (operation, result) (rate(concord_api_calls_total{result!="ok",$L}[$__rate_interval])) > 0`, "{{operation}}: {{result}}"},
			{rate("concord_proposals_failed_total", "instance"), legendInstance + " failed proposals"},
		}},
		{"Call duration, 99th percentile", "", "s", []series{{p99("concord_api_seconds", "operation"), "{{operation}}"}}},
		{"Call duration, median", "", "s", []series{{quantile(0.5, "concord_api_seconds", "operation"), "{{operation}}"}}},
		{"Uncommitted writes", "Writes that are waiting for a majority.", "none", []series{{`concord_proposals_waiting$S`, legendInstance}}},
		{"Size of uncommitted writes", "", "bytes", []series{{`concord_proposals_waiting_bytes$S`, legendInstance}}},
		{"Keys returned by reads per second", "", "ops", []series{{rate("concord_read_keys_total", "instance"), legendInstance}}},
	}},
	{"Write latency", []panel{
		{
			"Write phases, 99th percentile",
			"queue: until the write is in a log entry. log: until the entry is durable on this member. replicate: until a majority stored it. " +
				"apply: until it is applied. answer: until the caller has the result.",
			"s", []series{
				{p99("concord_write_phase_seconds", "phase"), "{{phase}}"},
			},
		},
		{"Log writes, 99th percentile", "", "s", []series{
			{p99("concord_log_write_seconds", "instance"), legendInstance},
			{p99("concord_log_sync_seconds", "instance"), legendInstance + " fdatasync"},
		}},
		{"Apply time per batch, 99th percentile", "", "s", []series{{p99("concord_apply_seconds", "instance"), legendInstance}}},
		{"Entries per log write", "Under load, one log write contains many entries.", "none", []series{
			{
				`rate(concord_log_entries_total$S[$__rate_interval]) / (rate(concord_log_write_seconds_count$S[$__rate_interval]) or histogram_count(rate(concord_log_write_seconds$S[$__rate_interval])))`,
				legendInstance,
			},
		}},
		{"Applied entries per second", "", "ops", []series{{rate("concord_applied_entries_total", "instance"), legendInstance}}},
	}},
	{"Findings, quotas and schemas", []panel{
		{"Findings of concord doctor", "", "short", []series{{`max by (kind) (concord_findings$S)`, "{{kind}}"}}},
		{"Fullest quotas", "", "percentunit", []series{{`topk(10, max by (prefix) (concord_quota_used_ratio$S))`, "{{prefix}}"}}},
		{"Schema violations per second", "", "ops", []series{{rate("concord_schema_violations_total", "mode"), "{{mode}}"}}},
	}},
	{"Disk and snapshots", []panel{
		{"Log data written per second", "", "Bps", []series{{rate("concord_log_written_bytes_total", "instance"), legendInstance}}},
		{"Disk problems", "1 means that the disk is full, or that a log write does not finish.", "none", []series{
			{`concord_disk_full$S`, legendInstance + " full"},
			{`concord_disk_stalled$S`, legendInstance + " stalled"},
			{`increase(concord_disk_stalls_total$S[1h])`, legendInstance + " stalls per hour"},
		}},
		{"Disk space", "", "bytes", []series{
			{`concord_disk_free_bytes$S`, legendInstance + " free"},
			{`concord_log_bytes$S`, legendInstance + " log"},
			{`concord_journal_bytes$S`, legendInstance + " history"},
			{`concord_journal_limit_bytes$S`, legendInstance + " limit of the history"},
		}},
		{"Records of the history", "", "none", []series{{`concord_journal_records$S`, legendInstance + " {{kind}}"}}},
		{"Repairs of the history per hour", "", "none", []series{
			{`increase(concord_journal_copied_records_total$S[1h])`, legendInstance + " copied records"},
			{`increase(concord_journal_errors_total$S[1h])`, legendInstance + " errors"},
		}},
		{"Entries in the log", "", "none", []series{{`concord_log_kept_entries$S`, legendInstance}}},
		{"Snapshot duration, 99th percentile", "", "s", []series{
			{p99("concord_snapshot_seconds", "instance"), legendInstance + " write"},
			{p99("concord_snapshot_send_seconds", "instance"), legendInstance + " send"},
		}},
		{"Failed and installed snapshots per hour", "", "none", []series{
			{`increase(concord_snapshot_errors_total$S[1h])`, legendInstance + " failed"},
			{`increase(concord_snapshot_installed_total$S[1h])`, legendInstance + " installed"},
		}},
		{"Size of the last snapshot", "", "bytes", []series{{`concord_snapshot_bytes$S`, legendInstance}}},
	}},
	{"Replication", []panel{
		{
			"Replication lag",
			"Committed entries that a member has not acknowledged to the leader, and committed entries that it has not applied.",
			"none", []series{
				{`concord_peer_lag_entries$S`, "{{peer}} not acknowledged"},
				{`max by (job) (concord_committed_index$S) - on (job) group_right concord_applied_index$S`, legendInstance + " not applied"},
			},
		},
		{"Connections between members", "", "none", []series{
			{`concord_peer_connected$S`, legendPeer},
			{`increase(concord_peer_disconnects_total$S[1h])`, legendInstance + " disconnects per hour"},
		}},
		{"Time since the last message", "", "s", []series{{`concord_peer_silent_seconds$S`, legendPeer}}},
		{"Round-trip time, 99th percentile", "", "s", []series{{p99("concord_peer_round_trip_seconds", "instance, peer"), legendPeer}}},
		{"Data sent per second", "", "Bps", []series{{rate("concord_peer_sent_bytes_total", "instance, peer"), legendPeer}}},
		{"Data received per second", "", "Bps", []series{
			{rate("concord_peer_received_bytes_total", "instance, peer"), legendInstance + " from {{peer}}"},
		}},
		{"Send queue", "", "bytes", []series{{`concord_peer_queue_bytes$S`, legendPeer}}},
		{"Dropped and invalid messages per second", "", "ops", []series{
			{rate("concord_peer_dropped_messages_total", "instance, peer"), legendPeer + " dropped"},
			{rate("concord_peer_bad_messages_total", "instance"), legendInstance + " received invalid"},
		}},
	}},
	{"Memory", []panel{
		{"Process memory", "", "bytes", []series{
			{`process_resident_memory_bytes$S`, legendInstance},
			{`concord_memory_limit_bytes$S > 0`, legendInstance + " limit"},
			{`concord_memory_used_bytes$S > 0`, legendInstance + " counted towards the limit"},
		}},
		{"State machine memory", "", "bytes", []series{
			{`sum by (kind) (concord_state_memory_bytes$S)`, "{{kind}}"},
			{`sum(concord_state_pinned_bytes$S)`, "used only by running reads"},
		}},
		{"Size of keys and values", "", "bytes", []series{{`max by (kind) (concord_data_bytes$S)`, "{{kind}}"}}},
		{"Keys and versions", "", "none", []series{
			{`concord_keys$S`, legendInstance + " keys"},
			{`concord_versions$S`, legendInstance + " versions"},
		}},
		{"Memory limit reached", "1 means that the member rejects writes that need more memory.", "none", []series{
			{`concord_memory_full$S`, legendInstance},
		}},
		{"Revisions and compactions", "", "none", []series{
			{`deriv(concord_revision$S[5m])`, legendInstance + " new revisions per second"},
			{rate("concord_compacted_revisions_total", "instance"), legendInstance + " compacted revisions per second"},
			{`increase(concord_compactions_total$S[1h])`, legendInstance + " compactions per hour"},
			{`max(concord_revision$S) - max(concord_compact_revision$S)`, "retained revisions"},
		}},
		{"Go runtime", "", "none", []series{
			{`go_goroutines$S`, legendInstance + " goroutines"},
			{`rate(go_gc_duration_seconds_count$S[$__rate_interval])`, legendInstance + " garbage collections per second"},
		}},
	}},
	{"Watches and leases", []panel{
		{"Watches", "", "none", []series{{`concord_watches$S`, legendInstance}, {`concord_watches_behind$S`, legendInstance + " behind"}}},
		{"Watch lag", "Number of revisions by which the slowest watch is behind.", "none", []series{
			{`concord_watch_lag_revisions$S`, legendInstance},
		}},
		{"Watch events per second", "", "ops", []series{
			{rate("concord_watch_events_total", "instance"), legendInstance + " events"},
			{rate("concord_watch_created_total", "instance"), legendInstance + " created"},
			{rate("concord_watch_cancelled_total", "instance"), legendInstance + " ended"},
			{rate("concord_watch_lagging_total", "instance"), legendInstance + " lagging"},
		}},
		{"Leases and TTLs", "", "none", []series{
			{`max(concord_leases$S)`, "leases"},
			{`max(concord_lease_keys$S)`, "keys with a lease"},
			{`max(concord_ttl_keys$S)`, "keys with a TTL"},
		}},
		{"Lease changes per second", "", "ops", []series{
			{`max by (event) (rate(concord_lease_events_total$S[$__rate_interval]))`, "{{event}}"},
			{`max(rate(concord_ttl_expired_keys_total$S[$__rate_interval]))`, "keys with an expired TTL"},
		}},
	}},
	{"Clients, access and backups", []panel{
		{"Client connections", "", "none", []series{{`concord_connections$S`, legendInstance}}},
		{"HTTP requests per second", "Requests to Concord's own HTTP API.", "ops", []series{
			{rate("concord_http_requests_total", "route, result"), "{{route}}: {{result}}"},
		}},
		{"HTTP request duration, 99th percentile", "", "s", []series{{p99("concord_http_request_seconds", "route"), "{{route}}"}}},
		{"Authentication results per second", "", "ops", []series{{rate("concord_auth_decisions_total", "decision"), "{{decision}}"}}},
		{"Reached limits per second", "", "ops", []series{{rate("concord_limit_hits_total", "limit"), "{{limit}}"}}},
		{"Users and roles", "", "none", []series{
			{`max(concord_auth_users$S)`, "users"},
			{`max(concord_auth_roles$S)`, "roles"},
			{`max(concord_auth_tokens_expiring$S)`, "tokens that expire soon"},
			{`max(concord_auth_enabled$S)`, "authentication enabled"},
			{`concord_auth_passwords_checking$S`, legendInstance + " password checks"},
		}},
		{"Time until the certificate expires", "", "s", []series{
			{`concord_certificate_expiry_timestamp_seconds$S - time()`, legendInstance},
		}},
		{"Time since the last backup", "", "s", []series{{`time() - (max(concord_backup_last_timestamp_seconds$S) > 0)`, "backup"}}},
		{"Backup duration, 99th percentile", "", "s", []series{{p99("concord_backup_seconds", "instance"), legendInstance}}},
		{"Age of scheduled backups", "", "s", []series{
			{`time() - (max(concord_scheduled_backup_verified_timestamp_seconds$S) > 0)`, "last verified backup"},
			{`time() - (max(concord_scheduled_backup_upload_timestamp_seconds$S) > 0)`, "last upload"},
			{`max(concord_scheduled_backup_interval_seconds$S)`, "interval"},
		}},
		{"Scheduled backups fail", "", "none", []series{{`concord_scheduled_backup_failing$S`, legendInstance}}},
		{"Failed backups per day", "", "none", []series{{`increase(concord_backup_errors_total$S[1d])`, legendInstance}}},
	}},
}
