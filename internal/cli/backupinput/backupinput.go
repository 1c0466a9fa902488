// Package backupinput connects package backupsource to the terminal and the signals of a command.
package backupinput

import (
	"context"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

// Streams returns the streams with which a command reads a backup. A terminal shows the progress.
func Streams(std cmdutil.Streams) backupsource.Streams {
	return backupsource.Streams{
		In: std.In, Interactive: output.IsTerminal(std.In), Err: std.Err,
		NewProgress: func(task string, total int64) backupsource.Progress {
			return output.NewProgress(std.Err, task, "bytes", total)
		},
	}
}

// Restore calls [backupsource.Options.Restore]. Meanwhile, a signal such as SIGINT ends the process
// at once.
func Restore(std cmdutil.Streams, source *backupsource.Options, location, dir string, self kv.Member) (backup.Restored, error) {
	defer childprocess.ExitOnSignal(nil)() // the next restore removes an incomplete one
	return source.Restore(context.Background(), Streams(std), location, dir, self)
}
