package schedule

import (
	"cmp"
	"log/slog"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/kv"
)

// task identifies one activity of the scheduler, such as uploads or full backups. The failure of
// each task is reported and cleared separately.
type task int

const (
	uploading task = iota
	fullBackup
	sharing   // fails while another copy of the cluster uses the destination
	restoring // fails until a full backup has repaired the destination
	inspecting
	encrypting // fails while the recipients are unknown
	checking   // the periodic listing of the stored backups
	verifying  // fails while an upload of log entries cannot be read back
	tasks
)

// logInterval is the time after which a lasting failure is logged again.
const logInterval = 10 * time.Minute

// report logs the successes and failures of the scheduler's tasks, and publishes them in the
// member's status. Only one goroutine uses it.
type report struct {
	member   Member
	log      *slog.Logger
	stats    kv.BackupStats
	failures [tasks]string
	logged   [tasks]time.Time
}

func newReport(member Member, cfg *Config) *report {
	r := &report{member: member, log: cfg.Logger.With("destination", cfg.Store.String())}
	r.stats = kv.BackupStats{Destination: cfg.Store.String(), Interval: cfg.Interval}
	r.publish()
	return r
}

func (r *report) publish() {
	r.stats.Failure = cmp.Or(r.failures[:]...)
	r.member.SetStats(r.stats)
}

func (r *report) fails(t task) bool { return r.failures[t] != "" }

// result records the result of an attempt.
func (r *report) result(t task, err error) {
	defer r.publish()
	name := [tasks]string{"upload", "full backup", "exclusive use", "restore", "inspection", "encryption", "check", "verification"}[t]
	if err == nil {
		if r.fails(t) {
			r.log.Info("scheduled backups work again", "task", name)
		}
		r.failures[t] = ""
		return
	}
	if !r.fails(t) || time.Since(r.logged[t]) >= logInterval {
		r.log.Error("scheduled backups fail; trying again", "task", name, "error", err)
		r.logged[t] = time.Now()
	}
	r.failures[t] = strings.ReplaceAll(err.Error(), "\n", "; ")
}

// incomplete logs why the stored backups are not sufficient to restore the current state, and
// records this cause for the member's status.
func (r *report) incomplete(cause error) {
	r.log.Warn(logged.BackupsUnusable, "cause", cause)
	r.failures[restoring] = cause.Error() + "; the leader creates a new full backup"
}

func (r *report) endTerm() {
	r.failures = [tasks]string{}
	r.publish()
}
