package backupsource

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/childprocess"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

// Restore creates the data directory dir from a backup file in any format, or from a state in a destination.
func (o *Options) Restore(std cmdutil.Streams, location, dir string, plan backup.Plan) (backup.Restored, error) {
	defer childprocess.ExitOnSignal(nil)() // the next restore removes an incomplete one
	if IsDestination(location) {
		return o.restoreSeries(context.Background(), std, location, dir, plan)
	}
	f, err := o.OpenBackup(std, "restore", location)
	if err != nil {
		return backup.Restored{}, err
	}
	defer f.Close()
	return restoreState(dir, plan, func() (s *backup.State, err error) {
		err = f.Read(func(content io.Reader) error {
			s, err = backup.Load(content)
			return err
		})
		return s, err
	})
}

func (o *Options) restoreSeries(
	ctx context.Context, std cmdutil.Streams, location, dir string, plan backup.Plan,
) (restored backup.Restored, err error) {
	at, err := o.Moment()
	if err != nil {
		return restored, err
	}
	r, count, err := o.OpenSeries(ctx, std, "restore", location, at)
	if err != nil {
		return restored, err
	}
	var summary string
	restored, err = restoreState(dir, plan, func() (*backup.State, error) {
		b, err := r.Rebuild(ctx, at)
		count.End()
		if err != nil {
			return nil, Explain(err)
		}
		for _, skipped := range b.Skipped {
			fmt.Fprintf(std.Err, "warning: %v; using an older full backup and the log entries after it\n", skipped)
		}
		WarnAboutTimes(std.Err, b)
		summary = fmt.Sprintf("restored the state of %s, which had revision %d", FormatTime(b.Time), b.Status().Revision)
		return b.State, nil
	})
	if err == nil {
		fmt.Fprintln(std.Err, summary)
	}
	return restored, err
}

// restoreState returns the error of load unchanged, because that error already names the backup.
func restoreState(dir string, plan backup.Plan, load func() (*backup.State, error)) (backup.Restored, error) {
	var loadErr error
	restored, err := backup.RestoreState(dir, func() (s *backup.State, _ error) {
		s, loadErr = load()
		return s, loadErr
	}, plan)
	return restored, cmp.Or(loadErr, err)
}
