package metrics

import (
	"time"

	"github.com/concord-kv/concord/kv"
)

var backupFamilies = []Family{
	{
		Name: "concord_scheduled_backup_verified_timestamp_seconds", Kind: Gauge, Topic: topicSnapshots,
		Help: "Unix time of the newest verified backup that this member has seen as the leader, otherwise 0. " +
			"Not exported without scheduled backups.",
		values: ifScheduled(func(b *kv.BackupStats) float64 { return unixSeconds(b.Verified) }),
	},
	{
		Name: "concord_scheduled_backup_upload_timestamp_seconds", Kind: Gauge, Topic: topicSnapshots,
		Help: "Unix time of the newest upload that this member has seen as the leader, otherwise 0. " +
			"An idle cluster uploads every five minutes. Not exported without scheduled backups.",
		values: ifScheduled(func(b *kv.BackupStats) float64 { return unixSeconds(b.Uploaded) }),
	},
	{
		Name: "concord_scheduled_backup_interval_seconds", Kind: Gauge, Topic: topicSnapshots,
		Help:   "Time between two full backups. Not exported without scheduled backups.",
		values: ifScheduled(func(b *kv.BackupStats) float64 { return b.Interval.Seconds() }),
	},
	{
		Name: "concord_scheduled_backup_failing", Kind: Gauge, Topic: topicSnapshots,
		Help:   "1 while the leader cannot store or delete backups, otherwise 0. Not exported without scheduled backups.",
		values: ifScheduled(func(b *kv.BackupStats) float64 { return oneIf(b.Failure != "") }),
	},
}

func ifScheduled(value func(*kv.BackupStats) float64) func(s *sample, put func(v float64, labels ...string)) {
	return func(s *sample, put func(v float64, labels ...string)) {
		if b := &s.member.Backups; b.Destination != "" {
			put(value(b))
		}
	}
}

func unixSeconds(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixMilli()) / 1000
}
