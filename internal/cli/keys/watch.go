package keys

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

type watchOptions struct {
	keys            cmdutil.RangeFlags
	revision, limit flagvalue.NonNegative
	prev            bool
	where, exec     string
	changed         bool
	initial         bool
}

// NewWatchCommand returns the command 'concord watch'.
func NewWatchCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts watchOptions
	cmd := &cobra.Command{
		Use: "watch KEY", Short: "Print changes as they happen, until interrupted",
		Long: "Print the changes of a key, or of several keys, as they happen. The command runs until\n" +
			"it is interrupted. The format value has three lines per change, as in etcdctl: PUT or\n" +
			"DELETE, the key, and the value.\n\n" +
			"With --where, --changed or --initial, the first line is the effect of the change instead:\n" +
			"INITIAL (the key matched at the start), ENTER (the key starts to match), CHANGE (the key still\n" +
			"matches), or LEAVE (the key was deleted or stops matching). 'concord find --help' describes\n" +
			"the conditions.\n\n" +
			"A compaction can delete changes that the command has not yet received. The command then\n" +
			"ends with an error. With --initial, it prints the keys that differ instead, and continues.\n\n" + execHelp,
		Example: "  concord watch --prefix svc/\n  concord watch config --rev 17 -o jsonl\n" +
			"  concord watch --prefix svc/ --where 'weight > 0' --initial\n" +
			"  concord watch app/nginx.conf --changed --exec '[ $CONCORD_EVENT = DELETE ] || { cat > nginx.conf && nginx -s reload; }'",
		Args:        cobra.RangeArgs(1, 2),
		Annotations: cmdutil.Properties(cmdutil.LongRunning, cmdutil.SingleValue("where")),
	}
	flags := cmd.Flags()
	opts.keys.AddFlags(cmd)
	flags.Var(&opts.revision, "rev", "start with the changes of this revision; 0 means the next change")
	flags.Var(&opts.limit, "limit", "stop after this number of changes; 0 means no limit")
	flags.BoolVar(&opts.prev, "prev", false, "also print the key and value before each change")
	flags.StringVar(&opts.where, "where", "", "select the keys that match this condition, such as 'weight > 0'")
	flags.BoolVar(&opts.changed, "changed", false, "skip puts that do not change the value")
	flags.BoolVar(&opts.initial, "initial", false, "start with the current keys")
	flags.StringVar(&opts.exec, "exec", "", "run this shell command once per change, instead of printing the change")
	flagvalue.WarnIfReplaced(flags.Lookup("exec"), std.Err)
	env.Command(cmd, []string{"value", "jsonl"}, func(ctx context.Context, args []string) error {
		return runWatch(ctx, env, &opts, args)
	})
	cmdutil.ShowFlag(cmd, "timeout")
	flags.Lookup("timeout").Usage = "time limit to connect to a member; 0 means no limit"
	return cmd
}

func runWatch(ctx context.Context, env *cmdutil.Env, opts *watchOptions, args []string) error {
	w := kv.WatchRequest{Start: kv.Revision(opts.revision), PrevKV: opts.prev, Progress: time.Second}
	var err error
	if w.Key, w.End, err = opts.keys.Range(args); err != nil {
		return err
	}
	if opts.initial && opts.revision != 0 {
		return usererr.Usagef("--initial and --rev cannot be combined")
	}
	if opts.exec != "" {
		w.PrevKV = true
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return followChanges(ctx, env, opts, c, w) })
}

func followChanges(ctx context.Context, env *cmdutil.Env, opts *watchOptions, c *client.Client, w kv.WatchRequest) error {
	// Return an error if no member responds. The watch itself would retry without a
	// time limit.
	if err := cmdutil.CheckConnection(ctx, c, w.Key); err != nil {
		return err
	}
	env.NoteIfNoKeys(ctx, c, w.Key, w.End)
	defer cmdutil.ReportOutages(ctx, env.Err, c, w.Key)()
	if !opts.initial && opts.revision == 0 { // this watch would miss the changes while it waits for its start
		ctx = retry.Unpaced(ctx)
	}
	remaining := opts.limit
	changes := c.Watch(ctx, w)
	if opts.where != "" || opts.changed || opts.initial {
		changes = watchFiltered(ctx, c, client.FilteredWatch{WatchRequest: w, Where: opts.where, Changed: opts.changed, Initial: opts.initial})
	}
	for batch, err := range changes {
		switch {
		case ctx.Err() != nil:
			return nil // an interrupt is the normal end
		case errors.Is(err, keymirror.ErrReplaced):
			return usererr.WithHint(err, "Start the command again. With --initial, it prints the differences and continues in the new cluster.")
		case errors.Is(err, kv.ErrCompacted):
			return usererr.WithHint(err,
				"Use a later revision, or --initial: the command then starts with the current keys, and continues after a compaction.")
		case err != nil:
			return err
		}
		for i := range batch.Events {
			if err := handleEvent(ctx, env, opts.exec, batch.Revision, &batch.Events[i]); err != nil {
				return err
			}
			remaining--
			if remaining == 0 {
				return nil
			}
		}
	}
	return nil
}

// watchFiltered is like [client.Client.WatchFiltered], but also waits for a cluster that is
// unavailable at the start.
func watchFiltered(ctx context.Context, c *client.Client, w client.FilteredWatch) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		var pause retry.Backoff
		for started := false; ; {
			for batch, err := range c.WatchFiltered(ctx, w) {
				if !started && (kv.CodeOf(err) == kv.Unavailable || retry.WaitsForRate(ctx, err)) {
					break
				}
				started = true
				if !yield(batch, err) {
					return
				}
			}
			if started || !pause.Wait(ctx) {
				return
			}
		}
	}
}

func handleEvent(ctx context.Context, env *cmdutil.Env, command string, rev kv.Revision, ev *kv.Event) error {
	if command == "" {
		return printEvent(&env.Printer, rev, ev)
	}
	return runForEvent(ctx, env, command, rev, ev)
}

type jsonEvent struct {
	Type string `json:"type"`
	// Change says how the key relates to the watch's filter: it matched at the start ("initial"),
	// begins to match ("enter"), still matches ("change"), or no longer matches ("leave").
	Change   string               `json:"change,omitempty"`
	Revision int64                `json:"revision"`
	KV       output.JSONKeyValue  `json:"kv"`
	Prev     *output.JSONKeyValue `json:"prev,omitempty"`
}

func printEvent(printer *cmdutil.Printer, rev kv.Revision, ev *kv.Event) error {
	if printer.Format == "jsonl" {
		out := jsonEvent{
			Type: ev.Type.String(), Change: ev.Match.String(), Revision: int64(rev), KV: output.ToJSONKeyValue(&ev.KV, 0, ev.Type == kv.PutEvent),
		}
		if ev.Prev != nil {
			prev := output.ToJSONKeyValue(ev.Prev, 0, true)
			out.Prev = &prev
		}
		return output.PrintJSONLine(printer.Out, out)
	}
	effect := ev.Type.String()
	if ev.Match != 0 {
		effect = strings.ToUpper(ev.Match.String())
	}
	_, err := fmt.Fprintln(printer.Out, effect)
	if err == nil && ev.Prev != nil {
		_, err = fmt.Fprintf(printer.Out, "%s\n%s\n", quote.OneLine(ev.Prev.Key), ev.Prev.Value)
	}
	if err == nil {
		_, err = fmt.Fprintf(printer.Out, "%s\n%s\n", quote.OneLine(ev.KV.Key), ev.KV.Value)
	}
	return err
}
