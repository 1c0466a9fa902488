package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
)

// listTimeout limits how long an unreachable destination of backups delays a recovery.
const listTimeout = 10 * time.Second

// Position describes where the log of a surviving member ends.
func Position(data *backup.Salvaged) string {
	text := fmt.Sprintf("term %d, index %d", data.Term, data.Last)
	if data.LastWrite.IsZero() {
		return text
	}
	return text + ", at " + backupsource.FormatTime(data.LastWrite)
}

// Backups is the comparison of the scheduled backups with the data of a surviving member.
type Backups struct {
	Destination string        // empty if no scheduled backups are known
	Err         error         // the reason why the comparison has no result
	End         series.Object // has the newest state that can be restored
	Newer       bool          // the backups have committed entries that the member lacks
}

// settingsOf returns s. If s is nil, it reads the settings of the member in dir from the
// environment and from its settings file. The result is not nil, even after an error.
func settingsOf(dir string, s *daemon.Settings) (*daemon.Settings, error) {
	if s != nil {
		return s, nil
	}
	s = new(daemon.DefaultSettings())
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	return s, s.Load(flags, cmp.Or(os.Getenv(envvar.Config), setup.ServiceSettingsOf(dir)))
}

// CompareBackups compares data, which was read from dir, with the scheduled backups. If s is nil,
// the settings of the member come from the environment and from its settings file.
func CompareBackups(ctx context.Context, dir string, data *backup.Salvaged, s *daemon.Settings) (b Backups) {
	s, b.Err = settingsOf(dir, s)
	stored := data.Schedule
	stored.Destination = cmp.Or(stored.Destination, s.Backups.To)
	b.Destination = stored.Destination
	if b.Destination == "" || b.Err != nil {
		return b
	}
	ctx, cancel := context.WithTimeoutCause(ctx, listTimeout, errors.New("no response"))
	defer cancel()
	b.End, b.Err = schedule.LastRestorable(ctx, stored, s.Backups.StoreOptions(), data.Status.Cluster)
	if b.Err != nil {
		return b
	}
	// Backups contain only committed entries. A longer log of an earlier term lacks some of them.
	ahead := b.End.Term > data.Term || b.End.Last > data.Last
	// After an earlier recovery or rollback, the member has writes that the backups lack, even if
	// its position is lower.
	wroteLater := data.Term > b.End.Term || data.LastWrite.Sub(b.End.To) > series.MaxSilence
	if stored.Paused || ahead && wroteLater {
		b.Err = fmt.Errorf("the backups belong to another history, which ends at %s", backupsource.FormatTime(b.End.To))
		return b
	}
	b.Newer = ahead
	return b
}

// String returns the result of the comparison as one line.
func (b Backups) String() string {
	place := quote.OneLine(b.Destination)
	end := fmt.Sprintf("term %d, index %d, at %s", b.End.Term, b.End.Last, backupsource.FormatTime(b.End.To))
	switch {
	case b.Destination == "":
		return "this member knows of no schedule"
	case b.Err != nil:
		return fmt.Sprintf("cannot compare %s: %s; see 'concord manual guides/repair'", place, quote.OneLine(b.Err.Error()))
	case b.Newer:
		return fmt.Sprintf("%s is NEWER than this member: %s", place, end)
	}
	return fmt.Sprintf("%s has nothing that this member lacks: %s", place, end)
}

// RestoreAdvice is the next step if the backups are newer than the member.
const RestoreAdvice = "The backups can have writes that this member lacks. To keep them, see 'concord manual guides/repair'."
