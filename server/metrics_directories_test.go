package server_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/journal"
	membercore "github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/poll"
)

// brokenDirectories runs a member whose directories for the journal and the backups are files at
// first.
func brokenDirectories(l *metricsWatcher) {
	dir, backupDir, quiet := l.TempDir(), filepath.Join(l.TempDir(), "backups"), slog.New(slog.DiscardHandler)
	n := must(concord.Open(l.Context(), dir, concord.EnableHistory()))(l.T)
	l.Cleanup(func() { _ = n.Close() })
	store := must(destination.Open(backupDir, destination.Options{}))(l.T)
	history := filepath.Join(dir, journal.DirName)
	poll.Until(l.T, "a file in place of the journal", func() bool { // the member can create the directory at any time
		return os.RemoveAll(history) == nil && os.WriteFile(history, nil, 0o600) == nil
	})
	must(struct{}{}, os.WriteFile(backupDir, nil, 0o600))(l.T)
	l.serve(n, server.Config{})
	must(n.Put(l.Context(), "a", "1"))(l.T)

	ctx, cancel := context.WithCancel(l.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	cfg := schedule.Config{Store: store, Interval: time.Hour, Logger: quiet, UploadInterval: 100 * time.Millisecond}
	running.Go(func() { schedule.Run(ctx, membercore.Of(n).Backups(), cfg) })
	l.waitFor("concord_journal_errors_total", "concord_scheduled_backup_failing")
	must(struct{}{}, os.Remove(backupDir))(l.T)
	l.waitFor("concord_scheduled_backup_verified_timestamp_seconds", "concord_scheduled_backup_upload_timestamp_seconds")
}
