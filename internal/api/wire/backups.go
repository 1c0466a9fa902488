package wire

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/text/quote"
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

// maxUploadAge is the time without an upload after which backups count as overdue. The alerts use
// the same limit. Even an idle cluster uploads every five minutes.
const maxUploadAge = 10 * time.Minute

// fromBackups returns the state of the scheduled backups, or nil if none are configured.
func fromBackups(o *kv.Overview, now time.Time) *Backups {
	var all kv.BackupStats
	var leader *kv.MemberOverview
	for i := range o.Members {
		m := &o.Members[i]
		if m.Report == nil || startsScheduler(m.Report) {
			continue
		}
		s := &m.Report.Figures.Backups
		if m.ID == o.Leader {
			leader = m
		}
		if all.Destination == "" || s.Destination != "" && s.Uploaded.After(all.Uploaded) {
			all = *s
		}
	}
	// Prefer the leader's statistics, because only the leader checks the backup destination.
	if leader != nil && leader.Report.Figures.Backups.Destination != "" {
		all = leader.Report.Figures.Backups
	}
	if all.Destination == "" {
		return nil
	}
	b := &Backups{
		Destination: all.Destination, IntervalMillis: all.Interval.Milliseconds(),
		VerifiedAgeMillis: ageMillis(all.Verified, now), UploadAgeMillis: ageMillis(all.Uploaded, now),
	}
	switch stored := storedSchedule(o); {
	case stored.Paused:
		b.Problem = "scheduled backups are paused after a restore, a recovery or a copy; " +
			"check the backup schedule, and confirm it if this cluster replaces the original"
	case leader != nil && leader.Report.Figures.Backups.Destination == "" && stored.Destination != "":
		b.Problem = fmt.Sprintf("the program of the leader %s cannot create backups; choose another leader", leader.Label())
	case leader != nil && leader.Report.Figures.Backups.Destination == "":
		b.Problem = fmt.Sprintf("the leader %s creates no backups; start all members with --backup-to", leader.Label())
	case all.Failure != "":
		b.Problem = "backups fail: " + all.Failure
	case b.UploadAgeMillis > maxUploadAge.Milliseconds():
		b.Problem = "the last upload of a backup is too old; check the destination and the log output of the leader"
	case b.VerifiedAgeMillis > (2*all.Interval + maxUploadAge).Milliseconds():
		b.Problem = "the last verified backup is too old; check the destination and the log output of the leader"
	case stored.Destination == "":
		b.Problem = otherDestination(o, all.Destination)
	}
	if failed := failedTests(o); b.Problem == "" && len(failed) > 0 {
		b.Problem = failed[0]
	}
	return b
}

// startsScheduler reports whether a member may lack a destination only because it is starting.
func startsScheduler(r *kv.MemberReport) bool {
	mayGetOne := r.UpTime < 10*time.Second // a member answers its peers before it has a scheduler
	if own := r.Backups.Own; own != nil {
		mayGetOne = own.Destination != "" || r.Backups.Stored.Destination != ""
	}
	return mayGetOne && r.Figures.Backups.Destination == "" && r.Backups.Test == nil
}

// storedSchedule returns the newest version of the cluster's backup schedule that any member in o
// reports.
func storedSchedule(o *kv.Overview) (newest kv.StoredBackupSchedule) {
	for _, m := range o.Members {
		if m.Report != nil && m.Report.Backups.Stored.Version > newest.Version {
			newest = m.Report.Backups.Stored
		}
	}
	return newest
}

// failedTests returns warnings about the members that have tested the backup destination and cannot
// use it. Members whose tests have failed for the same reason share one warning.
func failedTests(o *kv.Overview) (notes []string) {
	var reasons []string
	names := map[string][]string{}
	for i, m := range backupMembers(new(storedSchedule(o)), o) {
		if m.Test != TestFailed || startsScheduler(o.Members[i].Report) {
			continue
		}
		names[m.Error] = append(names[m.Error], m.Name)
		if len(names[m.Error]) == 1 {
			reasons = append(reasons, m.Error)
		}
	}
	for _, reason := range reasons {
		notes = append(notes, fmt.Sprintf("the test of the backup destination fails on %s: %s", strings.Join(names[reason], " and "), reason))
	}
	return notes
}

// ignoredSettings returns a warning for each member whose own backup settings differ from the
// backup schedule that the cluster stores. The stored schedule overrides these settings.
func ignoredSettings(o *kv.Overview) (notes []string) {
	stored := storedSchedule(o)
	want := stored.Settings()
	for _, m := range o.Members {
		if stored.Destination == "" || m.Report == nil || m.Report.Backups.Own == nil || m.Report.Backups.Own.Destination == "" {
			continue
		}
		own := m.Report.Backups.Own.Settings()
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(own)), func(name string) bool {
			value, compared := want[name]
			return !compared || value == own[name]
		})
		if len(names) > 0 {
			notes = append(notes, fmt.Sprintf("the stored backup schedule overrides %s of %s; remove its backup settings, except those for S3",
				strings.Join(names, ", "), m.Label()))
		}
	}
	return notes
}

// backupNotes returns the backup warnings for the cluster status, or nil if b is nil. It warns if
// backups fail, or if a member cannot use the backup storage. It also warns if the cluster's backup
// schedule overrides a member's local settings.
func backupNotes(b *Backups, o *kv.Overview) (notes []string) {
	if b == nil {
		return nil
	}
	notes = failedTests(o)
	if b.Problem != "" && !slices.Contains(notes, b.Problem) {
		notes = slices.Insert(notes, 0, b.Problem)
	}
	return append(notes, ignoredSettings(o)...)
}

// newerBackups returns one finding for each branch of backups with changes that the cluster lacks.
func newerBackups(o *kv.Overview) (all []kv.Finding) {
	for _, m := range o.Members {
		if m.Report == nil || m.Report.Figures.Backups.Newer.Branch == "" {
			continue
		}
		b := m.Report.Figures.Backups.Newer
		problem := fmt.Sprintf("the backups %s have changes until %s UTC that this cluster lacks, so writes may be lost",
			b.Branch, b.Until.UTC().Format(time.DateTime))
		f := kv.NewFinding(kinds.LostWrites, "backups "+b.Branch, problem, "see 'concord manual guides/repair', and read them")
		f.Member = ""
		f.Command = quote.Command("concord backup dump", b.Destination) + " --cluster-id " + quote.Text(quote.Shell(b.Branch))
		all = append(all, f)
	}
	return kv.MergeFindings(all)
}

// otherDestination returns a warning if a member is not configured with the given backup
// destination, and otherwise "". Backups to this destination would stop if that member became the
// leader.
func otherDestination(o *kv.Overview, destination string) string {
	for i := range o.Members {
		switch m := &o.Members[i]; {
		case m.Report == nil || startsScheduler(m.Report) || m.Report.Figures.Backups.Destination == destination:
		case m.Report.Figures.Backups.Destination == "":
			return fmt.Sprintf("%s would create no backups as the leader; start all members with --backup-to", m.Label())
		default:
			return fmt.Sprintf("%s would store backups in %s as the leader, not in %s; start all members with the same --backup-to",
				m.Label(), m.Report.Figures.Backups.Destination, destination)
		}
	}
	return ""
}

func ageMillis(t, now time.Time) int64 {
	if t.IsZero() {
		return -1
	}
	return max(0, now.Sub(t).Milliseconds())
}
