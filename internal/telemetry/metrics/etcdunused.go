package metrics

import "github.com/concord-kv/concord/kv"

// TopicUnused is the topic of etcd's metrics that are always 0 in Concord.
const TopicUnused = "Metrics of etcd that are always 0"

// etcdUnusedFamilies are etcd's metrics for components that Concord does not have, such as bbolt
// and the gRPC proxy. Concord exports them with the constant value 0, so that dashboards and alerts
// written for etcd find data.
var etcdUnusedFamilies = []Family{
	unused(Gauge, "etcd_debugging_mvcc_total_put_size_in_bytes", "The total size of put kv pairs seen by this member."),
	unused(Counter, "etcd_debugging_mvcc_db_compaction_keys_total", "Total number of db keys compacted."),
	unused(Gauge, "etcd_disk_defrag_inflight", "Whether or not defrag is active on the member. 1 means active, 0 means not."),
	unused(Gauge, "etcd_grpc_proxy_cache_hits_total", "Total number of cache hits"),
	unused(Gauge, "etcd_grpc_proxy_cache_keys_total", "Total number of keys/ranges cached"),
	unused(Gauge, "etcd_grpc_proxy_cache_misses_total", "Total number of cache misses"),
	unused(Counter, "etcd_grpc_proxy_events_coalescing_total", "Total number of events coalescing"),
	unused(Gauge, "etcd_grpc_proxy_watchers_coalescing_total", "Total number of current watchers coalescing"),
	unused(Gauge, "etcd_mvcc_db_open_read_transactions", "The number of currently open read transactions"),
	unused(Counter, "etcd_server_learner_promote_successes", "The total number of successful learner promotions while this member is leader."),
	unused(Counter, "etcd_server_slow_read_indexes_total",
		"The total number of pending read indexes not in sync with leader's or timed out read index requests."),
	unused(Gauge, "etcd_server_snapshot_apply_in_progress_total", "1 if the server is applying the incoming snapshot. 0 if none."),
	{
		Name: "etcd_server_learner_promote_failures", Topic: TopicUnused, Labels: []string{"Reason"},
		Help:   "The total number of failed learner promotions (likely learner not ready) while this member is leader.",
		values: func(_ *sample, put func(v float64, labels ...string)) { put(0, "learner not ready") },
	},
	{
		Name: "etcd_server_feature_enabled", Kind: Gauge, Topic: TopicUnused, Labels: []string{"name", "stage"},
		Help: "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
		values: func(_ *sample, put func(v float64, labels ...string)) {
			put(0, "AllAlpha", "ALPHA")
			put(0, "AllBeta", "BETA")
		},
	},
	unused(Histogram, "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
		"The latency distributions of commit.rebalance called by bboltdb backend."),
	unused(Histogram, "etcd_debugging_disk_backend_commit_spill_duration_seconds",
		"The latency distributions of commit.spill called by bboltdb backend."),
	unused(Histogram, "etcd_debugging_disk_backend_commit_write_duration_seconds",
		"The latency distributions of commit.write called by bboltdb backend."),
	unused(Histogram, "etcd_debugging_lease_ttl_total", "Bucketed histogram of lease TTLs."),
	unused(Histogram, "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", "Bucketed histogram of db compaction pause duration."),
	unused(Histogram, "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", "Bucketed histogram of db compaction total duration."),
	unused(Histogram, "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
		"Bucketed histogram of index compaction pause duration."),
	unused(Histogram, "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
		"The total duration in seconds of running through the send loop control stream response."),
	unused(Histogram, "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
		"The total duration in seconds of running through the progress loop control stream response."),
	unused(Histogram, "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
		"The average duration in seconds of running through the send loop watch stream response, per event."),
	unused(Histogram, "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
		"The total duration in seconds of running through the send loop watch stream response all events."),
	unused(Histogram, "etcd_debugging_snap_save_marshalling_duration_seconds",
		"The marshalling cost distributions of save called by snapshot."),
	unused(Histogram, "etcd_disk_backend_defrag_duration_seconds", "The latency distribution of backend defragmentation."),
	unused(Histogram, "etcd_mvcc_hash_duration_seconds", "The latency distribution of storage hash operation."),
	unused(Histogram, "etcd_mvcc_hash_rev_duration_seconds", "The latency distribution of storage hash by revision operation."),
}

func unused(kind Kind, name, help string) Family {
	f := Family{Name: name, Help: help, Kind: kind, Topic: TopicUnused}
	if kind == Histogram {
		f.histograms = singleHistogram(func(*sample) *kv.DurationHistogram { return new(kv.DurationHistogram) })
	} else {
		f.value = func(*sample) float64 { return 0 }
	}
	return f
}
