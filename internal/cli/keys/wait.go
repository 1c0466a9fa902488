package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

type waitOptions struct {
	until   string
	deleted bool
}

// NewWaitCommand returns the command 'concord wait'.
func NewWaitCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts waitOptions
	cmd := &cobra.Command{
		Use: "wait KEY", Short: "Wait until a key exists, matches a condition or is deleted",
		Long: "Wait until a key exists, and print its value. With --until, wait until the key also matches a\n" +
			"condition; 'concord find --help' describes the conditions. If the time limit of --timeout passes\n" +
			"first, the exit code is 4.",
		Example: "  concord wait db/ready\n  concord wait svc/web --until 'status == \"ok\"' --timeout 30s\n" +
			"  concord wait deploy/lock --deleted",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.LongRunning, cmdutil.SingleValue("until")),
	}
	cmd.Flags().StringVar(&opts.until, "until", "", "wait until the key matches this condition, such as 'weight > 0'")
	cmd.Flags().BoolVar(&opts.deleted, "deleted", false, "wait until the key does not exist")
	cmd.MarkFlagsMutuallyExclusive("until", "deleted")
	env.Command(cmd, []string{"value", "json", "jsonl", "raw"}, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKeys(cmd.Flags(), 0, 1); err != nil {
			return err
		}
		limit := time.Duration(0)
		if cmd.Flags().Changed("timeout") {
			limit = env.Timeout
		}
		err := runWait(ctx, env, &opts, []byte(args[0]), limit)
		return cmp.Or(ctx.Err(), err) // Ctrl-C is never the normal end of this command
	})
	cmdutil.ShowFlag(cmd, "timeout")
	cmd.Flags().Lookup("timeout").Usage = "time limit of the command; 0 means no limit"
	cmd.Flags().Lookup("timeout").DefValue = "0"
	return cmd
}

// errNotMet is the [context.Cause] after the time limit of 'concord wait' has expired.
var errNotMet = errors.New("the condition is not met")

// runWait waits for a key. limit is the time limit; 0 means no limit.
func runWait(ctx context.Context, env *cmdutil.Env, opts *waitOptions, key []byte, limit time.Duration) error {
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		// Return an error now if no member responds. The watch below would keep retrying instead.
		if err := cmdutil.CheckConnection(ctx, c, key); err != nil {
			return err
		}
		env.NoteIfNoKeys(ctx, c, key, nil)
		defer cmdutil.ReportOutages(ctx, env.Err, c, key)()
		waiting := ctx
		if limit > 0 {
			var cancel context.CancelFunc
			waiting, cancel = context.WithTimeoutCause(ctx, limit, errNotMet)
			defer cancel()
		}
		k, err := awaitKey(waiting, c, opts, key)
		switch {
		case errors.Is(context.Cause(waiting), errNotMet):
			if err := cmp.Or(cmdutil.CheckQuorum(ctx, c, key), retry.Throttled(ctx)); err != nil {
				return err // the state of the key is unknown
			}
			return &kv.Error{
				Code:    kv.FailedPrecondition,
				Message: fmt.Sprintf("the key %s has not reached the requested state within %v", output.Printable(key), limit),
			}
		case err != nil || opts.deleted:
			return err
		}
		return printKVs(&env.Printer, kv.RangeResult{KVs: []kv.KeyValue{k}, Count: 1, Header: kv.Header{Revision: k.ModRevision}}, true)
	})
}

func awaitKey(ctx context.Context, c *client.Client, opts *waitOptions, key []byte) (kv.KeyValue, error) {
	w := client.FilteredWatch{WatchRequest: kv.WatchRequest{Key: key}, Where: opts.until, Initial: true}
	exists := false
	for batch, err := range watchFiltered(ctx, c, w) {
		if err != nil {
			return kv.KeyValue{}, err
		}
		for i := range batch.Events {
			ev := &batch.Events[i]
			exists = ev.Match != kv.MatchLeave
			if exists && !opts.deleted {
				return ev.KV, nil
			}
		}
		if opts.deleted && !exists && !batch.More {
			return kv.KeyValue{}, nil
		}
	}
	return kv.KeyValue{}, context.Cause(ctx)
}
