package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

// followInterval is how long a command that follows the change history waits before it polls for
// new records again.
const followInterval = 500 * time.Millisecond

type followOptions struct {
	on          bool
	after, file string
}

func (o *followOptions) addFlags(flags *pflag.FlagSet) {
	flags.BoolVar(&o.on, "follow", false, "print the records from old to new as JSON lines, and wait for further records")
	flags.StringVar(&o.after, "after", "", "with --follow: continue after the record with this position")
	flags.StringVar(&o.file, "position-file", "", "with --follow: continue at the position in this file, and update the file")
	flagvalue.WritesPath(flags, "position-file")
}

func (o *followOptions) check(flags *pflag.FlagSet, format string) error {
	switch {
	case !o.on && o.after+o.file != "":
		return usererr.Usagef("--after and --position-file need --follow")
	case o.after != "" && o.file != "":
		return usererr.Usagef("--after and --position-file cannot be combined")
	case o.on && slices.ContainsFunc([]string{"until", "rev", "limit"}, flags.Changed):
		return usererr.Usagef("--follow cannot be combined with --until, --rev and --limit")
	case o.on && flags.Changed("output") && format != "jsonl":
		return usererr.Usagef("--follow prints only the format jsonl")
	}
	return nil
}

func (o *followOptions) start() (p history.Position, _ error) {
	if o.after != "" {
		return history.ParsePosition(o.after)
	} else if o.file == "" {
		return p, nil
	}
	text, err := os.ReadFile(o.file)
	if errors.Is(err, fs.ErrNotExist) {
		return p, o.save(p) // a wrong path must fail before the first record
	} else if err == nil && len(text) == 0 {
		// Reject an empty position file, because its content may have been lost. The user must
		// decide where to resume reading the history.
		return p, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the position file %s is empty", o.file),
			"to start with the oldest record or at --since, delete the file")
	} else if err == nil {
		p, err = history.ParsePosition(strings.TrimSpace(textfile.Decode(text)))
	}
	if err != nil {
		return p, fmt.Errorf("read the position in %s: %w", o.file, err)
	}
	return p, nil
}

func (o *followOptions) save(p history.Position) error {
	if o.file == "" {
		return nil
	}
	if err := atomicfile.Replace(o.file, []byte(p.String()+"\n")); err != nil {
		return fmt.Errorf("store the position in %s: %w", o.file, err)
	}
	return nil
}

func (o *followOptions) run(ctx context.Context, env *cmdutil.Env, q kv.HistoryQuery) error {
	at, err := o.start()
	if err != nil {
		return err
	}
	// Ignore --since when resuming from a known position. Otherwise "--since 1h" would skip records
	// after a pause of more than an hour.
	if at != (history.Position{}) {
		q.Since = time.Time{}
	}
	if q.HideRoutine {
		fmt.Fprintln(env.Err, "note: the "+routineText+" is omitted; --all includes it")
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		follower := history.NewFollower(c, q, at)
		for started, failing := false, false; ; {
			b, err := follower.Next(ctx)
			switch {
			case ctx.Err() != nil:
				return nil
			case err == nil:
				if err := printBatch(env.Out, &b); err != nil {
					return err
				}
				if b.Position != at {
					if err := o.save(b.Position); err != nil {
						return err
					}
				}
				at, started = b.Position, true
			case !retry.Temporary(err) && !(started && errors.Is(err, kv.ErrHistoryDisabled)):
				return err
			case !failing:
				fmt.Fprintf(env.Err, "warning: %s; trying again\n", output.ReplaceUnprintable(err.Error()))
			}
			failing = err != nil
			if !b.More && !retry.Sleep(ctx, followInterval) {
				return nil
			}
		}
	})
}

func printBatch(w io.Writer, b *history.Batch) error {
	for _, gap := range wire.FromGaps(b.Gaps) {
		if err := output.PrintJSONLine(w, map[string]any{"gap": gap}); err != nil {
			return err
		}
	}
	for i := range b.Entries {
		e := &b.Entries[i]
		err := output.PrintJSONLine(w, struct {
			wire.HistoryRecord
			Position string `json:"position"`
		}{wire.FromRecord(&e.HistoryRecord, false), e.Position.String()})
		if err != nil {
			return err
		}
	}
	return nil
}
