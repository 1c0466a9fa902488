package wire

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Backups is the state of the scheduled backups of a cluster.
type Backups struct {
	_                 struct{} `doc:"The state of the scheduled backups."`
	Destination       string   `json:"destination" doc:"A directory or an S3 URL."`
	IntervalMillis    int64    `json:"interval_ms" doc:"The time between two full backups."`
	VerifiedAgeMillis int64    `json:"verified_age_ms" doc:"The age of the newest verified full backup; -1 if none is known."`
	UploadAgeMillis   int64    `json:"upload_age_ms" doc:"The age of the newest upload; -1 if none is known."`
	Problem           string   `json:"problem" doc:"The reason why backups fail or are too old; empty if there is no problem."`
}

// An idle cluster uploads every five minutes. A full backup is late after twice the interval plus
// maxUploadAge. The alerts have the same limits.
const maxUploadAge = 10 * time.Minute

// fromBackups combines the reports of all members, because a new leader knows the times only after it
// has reached the destination. The result is nil if no member has scheduled backups.
func fromBackups(o *kv.Overview, now time.Time) *Backups {
	var all kv.BackupStats
	var leader *kv.MemberOverview
	for i := range o.Members {
		m := &o.Members[i]
		if m.Report == nil {
			continue
		}
		s := &m.Report.Figures.Backups
		if m.ID == o.Leader {
			leader = m
		}
		if s.Destination != "" && (all.Destination == "" || m == leader) {
			all.Destination, all.Interval, all.Failure = s.Destination, s.Interval, s.Failure
		}
		all.Verified, all.Uploaded = later(all.Verified, s.Verified), later(all.Uploaded, s.Uploaded)
	}
	if all.Destination == "" {
		return nil
	}
	b := &Backups{
		Destination: all.Destination, IntervalMillis: all.Interval.Milliseconds(),
		VerifiedAgeMillis: ageMillis(all.Verified, now), UploadAgeMillis: ageMillis(all.Uploaded, now),
	}
	switch {
	case leader != nil && leader.Report.Figures.Backups.Destination == "":
		b.Problem = fmt.Sprintf("the leader %s creates no backups; start all members with --backup-to", leader.Label())
	case all.Failure != "":
		b.Problem = "backups fail: " + all.Failure
	case b.UploadAgeMillis > maxUploadAge.Milliseconds():
		b.Problem = "the last upload of a backup is too old; check the destination and the log output of the leader"
	case b.VerifiedAgeMillis > (2*all.Interval + maxUploadAge).Milliseconds():
		b.Problem = "the last verified backup is too old; check the destination and the log output of the leader"
	}
	return b
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func ageMillis(t, now time.Time) int64 {
	if t.IsZero() {
		return -1
	}
	return max(0, now.Sub(t).Milliseconds())
}
