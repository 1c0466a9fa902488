package settings

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/daemon"
	"github.com/concord-kv/concord/internal/duration"
	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/server"
)

// backupSettings configures scheduled backups. They are not in the replicated state: a client could then redirect
// all data, and a restored cluster would write to the destination of the old one.
type backupSettings struct {
	To          string   `set:"backup-to" usage:"store backups in this directory, which all members share, or in s3://BUCKET/PREFIX"`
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
	return backupSettings{Interval: "6h", KeepAll: "3d", KeepDaily: 7, KeepWeekly: 4, KeepMonthly: 12}
}

func (s *backupSettings) check(dataDir string) error {
	switch {
	case min(s.KeepDaily, s.KeepWeekly, s.KeepMonthly) < 0:
		return clierr.Usagef("--backup-keep-daily, --backup-keep-weekly and --backup-keep-monthly must not be negative")
	case s.To == "" && (len(s.Recipients) > 0 || s.Interval != defaultBackupSettings().Interval):
		return clierr.Usagef("--backup-recipient and --backup-interval require --backup-to")
	case s.To == "":
		return nil
	}
	cfg, err := s.config(nil)
	if err != nil || destination.IsURL(s.To) {
		return err
	}
	dataDir, _ = filepath.Abs(dataDir) // the member reports an error
	if IsInside(cfg.Store.String(), dataDir) {
		return clierr.Usagef("--backup-to %s is in the data directory, and would be lost with it; use another disk", s.To)
	}
	return nil
}

// IsInside reports whether an absolute path is dir or is below it, after symbolic links are resolved.
func IsInside(path, dir string) bool {
	below, err := filepath.Rel(resolveLinks(dir), resolveLinks(path))
	return err == nil && filepath.IsLocal(below)
}

// resolveLinks replaces the symbolic links in the part of an absolute path that exists.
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

// config returns the configuration without a logger. Its errors omit keys and URLs, which can contain secrets.
func (s *backupSettings) config(checkSpace func(dir string) error) (cfg schedule.Config, err error) {
	if cfg.Interval, err = parseWithUnit(s.Interval); err != nil || cfg.Interval < time.Second || cfg.Interval > 366*24*time.Hour {
		return cfg, clierr.Usagef("invalid value %q for --backup-interval: must be 1s to 366d with a unit, for example 6h", s.Interval)
	}
	all, err := parseWithUnit(s.KeepAll)
	if err != nil {
		return cfg, clierr.Usagef("invalid value %q for --backup-keep-all: %w", s.KeepAll, err)
	}
	if !s.KeepForever {
		cfg.Retention = &series.Retention{All: all, Daily: s.KeepDaily, Weekly: s.KeepWeekly, Monthly: s.KeepMonthly}
	}
	if cfg.Recipients, err = archive.ParseRecipients(s.Recipients); err != nil {
		return cfg, clierr.Usagef("invalid value for --backup-recipient: %w", err)
	}
	cfg.Store, err = destination.Open(s.To, destination.Options{
		Endpoint: s.Endpoint, Region: s.Region, CAFile: s.CA, CredentialsFile: s.Credentials, CheckSpace: checkSpace,
	})
	if err != nil {
		return cfg, clierr.Usagef("--backup-to: %w", err)
	}
	return cfg, nil
}

// parseWithUnit rejects a number of seconds. Next to --backup-keep-daily 7, a user would read it as days.
func parseWithUnit(text string) (time.Duration, error) {
	d, err := duration.Parse(text)
	if err != nil || d < 0 {
		return 0, errors.New("must have a unit and no sign, for example 7d or 12h")
	}
	return d, nil
}

// task returns the function that creates the backups of node.
func (s *backupSettings) task(node *concord.Node, log *slog.Logger) daemon.Task {
	return func(ctx context.Context, _ *server.Server) error {
		if s.To == "" {
			return nil
		}
		host := backups.HostOf(node)
		cfg, err := s.config(host.CheckSpace)
		if err != nil {
			return err
		}
		cfg.Logger = log
		schedule.Run(ctx, host, cfg)
		return nil
	}
}
