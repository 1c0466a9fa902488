package history

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const settingsHelp = `Show or change the settings of the history. If it is on, each member records all changes
on disk, with time, author and values. 'concord history', 'undo' and 'audit' use these records.

After --enable, members cannot return to a version of Concord without a history. --disable
deletes the records on all members. On a terminal, the command asks before both, and before it
lowers a limit.

The changes of keys with a prefix of --exclude are recorded without values, so an undo cannot
restore them. Values that are already recorded remain until 'concord purge' removes them.

The size and the gaps are those of the member that responds. The format value prints on or off.`

// age is a flag value for the maximum age of history records. It requires a unit: reading "30" as
// 30 seconds would delete nearly the whole history.
type age time.Duration

func (a *age) Set(text string) error {
	d, err := duration.Parse(text)
	if err != nil || d < 0 || text == "0" {
		return errors.New("must be a duration with a unit, for example 12h or 30d")
	}
	*a = age(d)
	return nil
}

func (a age) String() string {
	if a == 0 {
		return ""
	}
	return kv.FormatDuration(time.Duration(a))
}

func (a age) Type() string { return "age" }

type settingsOptions struct {
	enable, disable  bool
	maxAge           age
	maxBytes         flagvalue.ByteSize
	exclude, include []string
}

// NewSettingsCommand returns the command 'concord cluster history'.
func NewSettingsCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts settingsOptions
	cmd := &cobra.Command{
		Use: "history", Short: "Show or change the settings of the history", Long: settingsHelp, Args: cobra.NoArgs,
		Example: "  concord cluster history\n  concord cluster history --enable --exclude secrets/\n" +
			"  concord cluster history --max-age 90d --max-bytes 4GiB",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	flags := cmd.Flags()
	flags.BoolVar(&opts.enable, "enable", false, "start to record changes")
	flags.BoolVar(&opts.disable, "disable", false, "stop recording, and delete all records")
	flags.Var(&opts.maxAge, "max-age", "time for which records are retained, for example 30d")
	flags.Var(&opts.maxBytes, "max-bytes", "maximum size of the journal on each member, for example 1GiB")
	flags.StringArrayVar(&opts.exclude, "exclude", nil, "never record the values of keys with this prefix; can be repeated")
	flags.StringArrayVar(&opts.include, "include", nil, "remove a prefix of --exclude; can be repeated")
	env.AddYesFlag(flags)
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		change, err := opts.change(flags)
		if err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if change != nil {
				if err := changeSettings(ctx, env, c, change); err != nil {
					return err
				}
			}
			status, err := c.HistoryStatus(ctx)
			if err != nil {
				return err
			}
			return printSettings(env, &status)
		})
	})
}

// change returns the change of the history settings that the flags request, or nil if they request
// none.
func (o *settingsOptions) change(flags *pflag.FlagSet) (*kv.HistoryChange, error) {
	c := &kv.HistoryChange{AddExclude: o.exclude, RemoveExclude: o.include}
	switch {
	case flags.Changed("enable") != o.enable || flags.Changed("disable") != o.disable || o.enable && o.disable:
		return nil, usererr.Usagef("specify either --enable or --disable, without a value")
	case o.enable || o.disable:
		c.Enabled = &o.enable
	}
	if flags.Changed("max-age") {
		c.MaxAge = new(time.Duration(o.maxAge))
	}
	if flags.Changed("max-bytes") {
		c.MaxBytes = new(int64(o.maxBytes))
	}
	if c.Enabled == nil && c.MaxAge == nil && c.MaxBytes == nil && len(o.exclude)+len(o.include) == 0 {
		return nil, nil
	}
	for _, prefix := range o.exclude { // a prefix that never matches would record the secrets
		if err := cmdutil.CheckKey("value of --exclude", prefix); err != nil {
			return nil, err
		}
		if strings.HasSuffix(prefix, "*") {
			return nil, usererr.Usagef("invalid value %q for --exclude: it is a prefix and not a pattern, so omit the *", prefix)
		}
	}
	return c, nil
}

func changeSettings(ctx context.Context, env *cmdutil.Env, c *client.Client, change *kv.HistoryChange) error {
	before, err := c.HistoryStatus(ctx)
	if err != nil {
		return err
	}
	switch {
	case change.Enabled == nil || *change.Enabled == before.Enabled:
		if text := removalText(&before, change); text != "" {
			err = env.Confirm(ctx, text)
		}
	case before.Enabled:
		err = env.Confirm(ctx, "disable the history, and delete its records on all members")
	default:
		err = env.Confirm(ctx, "enable the history: members keep old values on disk, and cannot return to a version without a history")
	}
	if err == nil {
		err = c.ChangeHistory(ctx, *change)
	}
	if err == nil && before.Enabled && len(change.AddExclude) > 0 {
		fmt.Fprintln(env.Err, "note: values that are already recorded remain; 'concord purge --prefix PREFIX' removes them")
	}
	return err
}

// removalText describes the history records that the change c deletes by lowering the maximum age
// or size. It returns "" if c deletes nothing.
func removalText(before *kv.HistoryStatus, c *kv.HistoryChange) string {
	var parts []string
	if c.MaxAge != nil && *c.MaxAge < before.MaxAge {
		parts = append(parts, "all records from before "+cmdutil.LocalTime(time.Now().Add(-*c.MaxAge)))
	}
	if c.MaxBytes != nil && *c.MaxBytes < before.MaxBytes {
		parts = append(parts, fmt.Sprintf("the oldest records that exceed their share of %v (this member has %s)",
			flagvalue.ByteSize(*c.MaxBytes), output.FormatBytes(before.Journal.Bytes)))
	}
	if !before.Enabled || parts == nil {
		return ""
	}
	return "delete " + strings.Join(parts, " and ") + " from the history and the audit of all members; this cannot be undone"
}

func printSettings(env *cmdutil.Env, s *kv.HistoryStatus) error {
	state := "off"
	if s.Enabled {
		state = "on"
	}
	if env.Format != "table" {
		return env.PrintValue(wire.FromHistoryStatus(s), state)
	}
	var b strings.Builder
	if !s.Enabled {
		fmt.Fprintf(&b, "The history is off. To record changes, run: %s\n", env.CommandLine("cluster", "history", "--enable"))
	} else {
		fmt.Fprintf(&b, "The history is on. Changes are retained for %s, up to %v per member.\n", age(s.MaxAge), flagvalue.ByteSize(s.MaxBytes))
		fmt.Fprintf(&b, "The journal of this member uses %s of disk space.\n", output.FormatBytes(s.Journal.Bytes))
		if s.Journal.Limit > 0 && s.Journal.Limit < s.MaxBytes {
			fmt.Fprintf(&b, "Its disk limits the journal to %s.\n", output.FormatBytes(s.Journal.Limit))
		}
		if !s.Oldest.IsZero() {
			fmt.Fprintf(&b, "Its oldest change is from %s.\n", cmdutil.LocalTime(s.Oldest))
		}
		for _, gap := range s.Gaps {
			fmt.Fprintf(&b, "It lacks %v.\n", gap)
		}
	}
	for _, prefix := range s.Exclude {
		fmt.Fprintf(&b, "The values of %s* are not recorded.\n", output.Printable([]byte(prefix)))
	}
	_, err := fmt.Fprint(env.Out, b.String())
	return err
}
