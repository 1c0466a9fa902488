package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// backupSettings configures scheduled backups. If a backup schedule is stored in the cluster, it
// overrides all these settings except those for S3.
type backupSettings struct {
	To          string   `set:"backup-to" usage:"store backups in this directory, which all members share, or in s3://BUCKET/PREFIX; a schedule of 'concord backup schedule' takes precedence"`
	Interval    string   `set:"backup-interval" usage:"time between two full backups; changes are uploaded every 10s"`
	Recipients  []string `set:"backup-recipient" usage:"public keys of age-keygen for which backups are encrypted"`
	KeepAll     string   `set:"backup-keep-all" usage:"time for which every moment can be restored"`
	KeepDaily   int      `set:"backup-keep-daily" usage:"number of days whose last full backup is kept"`
	KeepWeekly  int      `set:"backup-keep-weekly" usage:"number of weeks whose last full backup is kept"`
	KeepMonthly int      `set:"backup-keep-monthly" usage:"number of months whose last full backup is kept"`
	KeepForever bool     `set:"backup-keep-forever" usage:"never delete backups, for example because rules of the bucket do it"`
	Endpoint    string   `set:"backup-s3-endpoint" usage:"URL of the S3 server (default: AWS_ENDPOINT_URL, or AWS)"`
	Region      string   `set:"backup-s3-region" usage:"region of the bucket (default: AWS_REGION, or the response of the server)"`
	CA          string   `set:"backup-s3-ca" usage:"file with the certificate authority of the S3 server (default: AWS_CA_BUNDLE)"`
	Credentials string   `set:"backup-s3-credentials" usage:"file in the format of ~/.aws/credentials (default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, the files of the AWS tools, or the role of the machine)"`
}

func defaultBackupSettings() backupSettings {
	d := kv.DefaultBackupSchedule()
	return backupSettings{
		Interval: kv.FormatDuration(d.Interval), KeepAll: kv.FormatDuration(d.KeepAll),
		KeepDaily: d.KeepDaily, KeepWeekly: d.KeepWeekly, KeepMonthly: d.KeepMonthly,
	}
}

func (s *backupSettings) check(dataDir string) error {
	switch {
	case min(s.KeepDaily, s.KeepWeekly, s.KeepMonthly) < 0:
		return usererr.Usagef("--backup-keep-daily, --backup-keep-weekly and --backup-keep-monthly must not be negative")
	case s.To == "" && (len(s.Recipients) > 0 || s.Interval != defaultBackupSettings().Interval):
		return usererr.Usagef("--backup-recipient and --backup-interval require --backup-to")
	}
	_, err := s.schedule(dataDir)
	return err
}

// IsInside reports whether an absolute path is dir or is below it, after symbolic links are
// resolved.
func IsInside(path, dir string) bool {
	below, err := filepath.Rel(resolveLinks(dir), resolveLinks(path))
	return err == nil && filepath.IsLocal(below)
}

// resolveLinks resolves the symbolic links in an absolute path. Trailing path elements that do not
// exist stay as they are.
func resolveLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	return filepath.Join(resolveLinks(parent), filepath.Base(path))
}

// schedule returns the backup settings in a form that can be compared between members. Its errors
// omit keys and URLs, which can contain secrets.
func (s *backupSettings) schedule(dataDir string) (out kv.BackupSchedule, err error) {
	if s.To == "" {
		return out, nil
	}
	out = kv.BackupSchedule{KeepDaily: s.KeepDaily, KeepWeekly: s.KeepWeekly, KeepMonthly: s.KeepMonthly, KeepForever: s.KeepForever}
	out.Interval, err = parseWithUnit(s.Interval)
	if err != nil || out.Interval < kv.MinBackupInterval || out.Interval > kv.MaxBackupInterval {
		return out, usererr.Usagef("invalid value %q for --backup-interval: must be 1s to 366d with a unit, for example 6h", s.Interval)
	}
	if out.KeepAll, err = parseWithUnit(s.KeepAll); err != nil {
		return out, usererr.Usagef("invalid value %q for --backup-keep-all: %w", s.KeepAll, err)
	}
	recipients, err := archive.ParseRecipients(s.Recipients)
	if err != nil {
		return out, usererr.Usagef("invalid value for --backup-recipient: %w", err)
	}
	store, err := s.open(s.To, dataDir, nil)
	if err != nil {
		return out, usererr.Usagef("--backup-to: %w", err)
	}
	out.Destination, out.Recipients = store.String(), recipients.Texts()
	return out, nil
}

// StoreOptions returns the S3 settings of the member.
func (s *backupSettings) StoreOptions() destination.Options {
	return destination.Options{Endpoint: s.Endpoint, Region: s.Region, CAFile: s.CA, CredentialsFile: s.Credentials}
}

// open opens the backup destination at location, using the member's S3 settings. It rejects a
// location inside dataDir.
func (s *backupSettings) open(location, dataDir string, checkSpace func(dir string) error) (destination.Store, error) {
	options := s.StoreOptions()
	options.CheckSpace = checkSpace
	store, err := destination.Open(location, options)
	dataDir, _ = filepath.Abs(dataDir) // the member reports an error
	if err == nil && !destination.IsURL(location) && IsInside(store.String(), dataDir) {
		return nil, fmt.Errorf("%s is in the data directory, and would be lost with it; use another disk", location)
	}
	return store, err
}

// parseWithUnit parses a duration, and rejects a number without a unit. A user could expect such a
// number to mean days instead of seconds, as it does in --backup-keep-daily 7.
func parseWithUnit(text string) (time.Duration, error) {
	d, err := duration.Parse(text)
	if err != nil || d < 0 {
		return 0, errors.New("must have a unit and no sign, for example 7d or 12h")
	}
	return d, nil
}

// task returns the function that creates the scheduled backups of node. As a side effect, task
// makes node accept requests that change the backup schedule.
func (s *backupSettings) task(node *concord.Node, log *slog.Logger) process.Task {
	host := member.Of(node).Backups()
	own, err := s.schedule(host.Dir)
	runner := &schedule.Runner{Host: host, Own: own, Logger: log, Open: func(location string) (destination.Store, error) {
		return s.open(location, host.Dir, host.CheckSpace)
	}}
	if err == nil {
		host.SetScheduler(runner)
	}
	return func(ctx context.Context, _ *server.Server) error {
		if err == nil {
			runner.Run(ctx)
		}
		return err
	}
}
