package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const scheduleHelp = `Show or change the backup schedule of the whole cluster. A change needs the role root.

DESTINATION is s3://BUCKET/PREFIX, or the absolute path of a directory that all members
share. The S3 endpoint and the credentials are settings of each member. The leader stores
a full backup at once and after each interval, and uploads the changes every 10s.

Omitted flags keep their values, also after --off. The first schedule starts with the
--backup-* settings of the members, or else with full backups every 6h, which keep every
moment of 3d, 7 daily, 4 weekly and 12 monthly backups. It takes precedence over them.

Every member tests the destination. If the first test fails, the command changes nothing.
If the test of another member fails, the schedule is stored, and the exit code is 1.

After a restore, a recovery or a copy, the schedule is paused until you specify --confirm or a
destination. The format value prints only the destination.`

// testTimeout is the default of --timeout: how long the command waits for the members to test the
// backup destination. It exceeds the 30s after which a member reports that the destination does not
// respond.
const testTimeout = 40 * time.Second

type scheduleOptions struct {
	kv.BackupSchedule
	interval, keepAll   string
	plain, confirm, off bool
}

func newBackupScheduleCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts scheduleOptions
	cmd := &cobra.Command{
		Use: "schedule [DESTINATION]", Short: "Show or change the backup schedule of the cluster", Long: scheduleHelp,
		Example: "  concord backup schedule s3://backups/prod --recipient age1...\n  concord backup schedule --keep-all 7d\n" +
			"  concord backup schedule\n  concord backup schedule --off",
		Args: cobra.MaximumNArgs(1), Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	f := cmd.Flags()
	f.StringArrayVar(&opts.Recipients, "recipient", nil,
		"encrypt the backups for this public key of age-keygen; can be repeated, and replaces all earlier keys")
	f.BoolVar(&opts.plain, "no-encryption", false, "remove all recipients")
	f.StringVar(&opts.interval, "interval", "", "time between two full backups, for example 6h")
	f.StringVar(&opts.keepAll, "keep-all", "", "time for which every moment can be restored, for example 3d")
	f.IntVar(&opts.KeepDaily, "keep-daily", 0, "number of days whose last full backup is kept; 0 means none")
	f.IntVar(&opts.KeepWeekly, "keep-weekly", 0, "number of weeks whose last full backup is kept; 0 means none")
	f.IntVar(&opts.KeepMonthly, "keep-monthly", 0, "number of months whose last full backup is kept; 0 means none")
	f.BoolVar(&opts.KeepForever, "keep-forever", false, "never delete backups; --keep-forever=false deletes them again")
	f.BoolVar(&opts.confirm, "confirm", false, "resume the schedule after a restore, recovery or copy, or after its directory was replaced")
	f.BoolVar(&opts.off, "off", false, "remove the schedule; the backups remain")
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, args []string) error {
		change, err := opts.change(f, args)
		if err != nil {
			return err
		}
		if !f.Changed("timeout") && change != (kv.BackupScheduleChange{}) {
			env.Timeout = testTimeout
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return runSchedule(ctx, env, c, change, opts.off) })
	})
}

func (o *scheduleOptions) change(f *pflag.FlagSet, args []string) (c kv.BackupScheduleChange, err error) {
	if err := cmdutil.CheckNotEmpty("DESTINATION", args); err != nil {
		return c, err
	}
	c = kv.BackupScheduleChange{
		KeepDaily: ifSet(f, "keep-daily", o.KeepDaily), KeepWeekly: ifSet(f, "keep-weekly", o.KeepWeekly),
		KeepMonthly: ifSet(f, "keep-monthly", o.KeepMonthly), KeepForever: ifSet(f, "keep-forever", o.KeepForever),
		Confirm: o.confirm,
	}
	if len(args) > 0 {
		c.Destination = &args[0]
	}
	recipients, err := archive.ParseRecipients(o.Recipients) // a private key must not leave this machine
	if err != nil {
		return c, usererr.Usagef("invalid value for --recipient: %w", err)
	}
	if o.plain || len(recipients) > 0 {
		c.Recipients = new(recipients.Texts())
	}
	// The order of the map does not matter: if both flags are invalid, either error may be
	// reported.
	for flag, field := range map[string]**time.Duration{"interval": &c.Interval, "keep-all": &c.KeepAll} {
		if text := f.Lookup(flag).Value.String(); f.Changed(flag) {
			d, err := duration.Parse(text)
			if err != nil {
				return c, usererr.Usagef("invalid value %q for --%s: must have a unit, for example 7d or 12h", text, flag)
			}
			*field = &d
		}
	}
	switch {
	case o.plain && len(recipients) > 0:
		return c, usererr.Usagef("--recipient and --no-encryption cannot be combined")
	case o.KeepForever && (c.KeepAll != nil || c.KeepDaily != nil || c.KeepWeekly != nil || c.KeepMonthly != nil):
		return c, usererr.Usagef("--keep-forever cannot be combined with another --keep flag")
	case o.off && c != (kv.BackupScheduleChange{}):
		return c, usererr.Usagef("--off cannot be combined with a destination or with flags that change the schedule")
	}
	return c, nil
}

func ifSet[T any](f *pflag.FlagSet, flag string, value T) *T {
	if f.Changed(flag) {
		return &value
	}
	return nil
}

func runSchedule(ctx context.Context, env *cmdutil.Env, c *client.Client, change kv.BackupScheduleChange, off bool) (err error) {
	var s client.BackupSchedule
	changes := change != (kv.BackupScheduleChange{})
	switch {
	case off:
		s, err = c.RemoveBackupSchedule(ctx)
	case changes:
		s, err = c.ChangeBackupSchedule(ctx, change)
		for end := time.Now().Add(testTimeout); err == nil && hasTest(&s, wire.TestPending) && time.Now().Before(end); {
			retry.Sleep(ctx, 200*time.Millisecond)
			if s, err = c.BackupSchedule(ctx); err != nil {
				err = fmt.Errorf("the schedule is stored, but the tests of the members are unknown: %w", err)
			}
		}
	default:
		s, err = c.BackupSchedule(ctx)
	}
	if err != nil {
		return err
	}
	if env.Format != "table" {
		err = env.PrintValue(s, s.Destination)
	} else {
		err = printSchedule(env.Out, &s)
	}
	for _, warning := range s.Warnings {
		fmt.Fprintln(env.Err, "warning:", quote.OneLine(warning))
	}
	if err == nil && changes && hasTest(&s, wire.TestFailed) {
		return usererr.WithHint(errors.New("the schedule is stored, but not every member can use the destination"),
			"Backups stop while such a member is the leader. Correct its settings or its mount, and repeat the command.")
	}
	return err
}

func hasTest(s *client.BackupSchedule, result string) bool {
	return slices.ContainsFunc(s.Members, func(m client.BackupMember) bool { return m.Test == result })
}

func printSchedule(out io.Writer, s *client.BackupSchedule) error {
	if s.Destination == "" {
		_, err := fmt.Fprintln(out, "The cluster stores no backup schedule.")
		for _, m := range s.Members {
			if m.OwnDestination != "" {
				fmt.Fprintf(out, "%s has the setting backup-to, and stores backups in %s when it is the leader.\n",
					quote.OneLine(m.Name), quote.OneLine(m.OwnDestination))
			}
		}
		return err
	}
	millis := func(n int64) string { return kv.FormatDuration(time.Duration(n) * time.Millisecond) }
	keep := fmt.Sprintf("every moment of %s, then %d daily, %d weekly and %d monthly backups",
		millis(s.KeepAllMillis), s.KeepDaily, s.KeepWeekly, s.KeepMonthly)
	if s.KeepForever {
		keep = "forever"
	}
	encryption := "none; everyone who can read the destination can read all data"
	if len(s.Recipients) > 0 {
		encryption = "for " + strings.Join(s.Recipients, ", ")
	}
	fmt.Fprintf(out, "destination  %s\nencryption   %s\nfull backup  every %s\nkeep         %s\n\n",
		quote.OneLine(s.Destination), quote.OneLine(encryption), millis(s.IntervalMillis), keep)
	if s.Paused {
		_, err := fmt.Fprintln(out, "The schedule is paused after a restore, a recovery or a copy. "+
			"If this cluster replaces the original, run: concord backup schedule --confirm")
		return err
	}
	var rows [][]string
	for _, m := range s.Members {
		switch m.Test {
		case wire.TestFailed:
			m.Test += ": " + m.Error
		case wire.TestUnknown:
			m.Test = "no response"
		}
		rows = append(rows, []string{m.Name, m.Test})
	}
	return output.PrintTable(out, []string{"MEMBER", "TEST"}, rows)
}
