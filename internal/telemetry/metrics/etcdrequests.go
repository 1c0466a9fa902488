package metrics

import (
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// etcdRequestFamilies are metrics of etcd that are computed from the calls and snapshots
// of this member.
var etcdRequestFamilies = []Family{
	{
		Name: "etcd_server_client_requests_total", Topic: topicEtcd, Labels: []string{"type", "client_api_version"},
		Help: "The total number of client requests per client version.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			calls := map[bool]uint64{}
			for i := range s.methods {
				calls[s.methods[i].kind == unary] += s.methods[i].startedCalls
			}
			put(float64(calls[true]), unary, "unknown")
			put(float64(calls[false]), "stream", "unknown")
		},
	},
	{
		Name: "etcd_server_request_duration_seconds", Kind: Histogram, Topic: topicEtcd, Labels: []string{"type", "success"},
		Help: "Response latency distribution in seconds for each type.",
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			for i := range s.methods {
				c := &s.methods[i]
				if d := c.durations.Load(); c.kind == unary && c.service == "etcdserverpb.KV" && d.Count() > 0 {
					put(&d, c.name, "true")
				}
			}
		},
	},
	{
		Name: "etcd_server_range_duration_seconds", Kind: Histogram, Topic: topicEtcd, Labels: []string{"success"},
		Help: "The latency distributions of txn.Range",
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			var all kv.DurationHistogram
			for _, op := range rangeOps {
				d := s.events.operations[op].durations.Load()
				all.Add(&d)
			}
			put(&all, "true")
		},
	},
	{
		Name: "etcd_server_apply_duration_seconds", Kind: Histogram, Topic: topicEtcd, Labels: []string{"version", "op", "success"},
		Help: "The latency distributions of v2 apply called by backend.",
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			put(&s.member.Apply.Batches, "v3", "Batch", "true")
		},
	},
	{
		Name: "etcd_server_healthcheck", Kind: Gauge, Topic: topicEtcd, Labels: []string{"type", "name"},
		Help: "The result of each kind of healthcheck.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			put(oneIf(s.status.Leader != 0), "readyz", "linearizable_read")
		},
	},
	{
		Name: "etcd_server_healthchecks_total", Topic: topicEtcd, Labels: []string{"type", "name", "status"},
		Help: "The total number of each kind of healthcheck.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			put(float64(s.server.Healthy), "readyz", "linearizable_read", "success")
			put(float64(s.server.Unhealthy), "readyz", "linearizable_read", "error")
		},
	},
	etcdHistogram("etcd_disk_wal_write_duration_seconds", "The latency distributions of write called by WAL.",
		func(s *sample) *kv.DurationHistogram { return &s.member.Log.Writes }),
	etcdHistogram("etcd_disk_backend_snapshot_duration_seconds", "The latency distribution of backend snapshots.", snapshotDurations),
	etcdHistogram("etcd_snap_db_fsync_duration_seconds", "The latency distributions of fsyncing .snap.db file", snapshotDurations),
	etcdHistogram("etcd_snap_fsync_duration_seconds", "The latency distributions of fsync called by snap.", snapshotDurations),
	etcdHistogram("etcd_debugging_snap_save_total_duration_seconds", "The total latency distributions of save called by snapshot.",
		snapshotDurations),
	etcd(Gauge, "etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.", func(s *sample) (n float64) {
		for i := range s.methods {
			if c := &s.methods[i]; c.service == "etcdserverpb.Watch" {
				n += float64(c.startedCalls)
				for _, ended := range c.endedCalls {
					n -= float64(ended)
				}
			}
		}
		return n
	}),
	etcd(Gauge, "etcd_debugging_auth_revision", "The current revision of auth store.",
		func(s *sample) float64 { return float64(s.server.AuthRevision) }),
	etcd(Counter, "etcd_server_read_indexes_failed_total", "The total number of failed read indexes seen.", func(s *sample) (n float64) {
		for _, op := range rangeOps {
			n += float64(s.events.operations[op].results[resultIndex("unavailable")].Load())
		}
		return n
	}),
	etcd(Gauge, "etcd_debugging_mvcc_pending_events_total", "Total number of pending events to be sent.",
		func(s *sample) float64 { return float64(s.member.Watches.Lag) }),
}

var rangeOps = [...]observe.Op{observe.OpGet, observe.OpGetMany, observe.OpRange}

func snapshotDurations(s *sample) *kv.DurationHistogram { return &s.member.Snapshots.Taken }
