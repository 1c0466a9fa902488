package keys

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// NewLeaseCommand returns the command 'concord lease'.
func NewLeaseCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("lease", "Grant, renew, revoke and list leases",
		"A lease deletes the keys that are attached to it when it expires or is revoked. See\n'concord put --lease'.",
		newLeaseGrantCommand(std), newLeaseKeepAliveCommand(std), newLeaseRevokeCommand(std), newLeaseTTLCommand(std), newLeaseListCommand(std))
}

func newLeaseGrantCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var id leaseID
	cmd := &cobra.Command{
		Use: "grant TTL", Short: "Grant a lease and print its ID",
		Long: "Grant a lease and print its ID. The lease expires after TTL, unless it is renewed with\n" +
			"'concord lease keep-alive'. A TTL without a unit is in seconds.",
		Example: "  concord lease grant 30s", Args: cobra.ExactArgs(1),
	}
	cmd.Flags().Var(&id, "id", "use this lease ID, in hexadecimal")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		duration, err := flagvalue.ParseTTL(args[0])
		if err != nil {
			return usererr.Usagef("invalid TTL %q: %w", args[0], err)
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			res, err := c.Grant(ctx, kv.Grant{TTL: duration, ID: kv.LeaseID(id)})
			if err != nil {
				return err
			}
			return printLease(&env.Printer, res, res.ID.String())
		})
	})
}

func leaseCommand(env *cmdutil.Env, cmd *cobra.Command, run func(context.Context, *client.Client, kv.LeaseID) error) *cobra.Command {
	cmd.Args = cobra.ExactArgs(1)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		id, err := parseLease(args[0])
		if err != nil {
			return err
		}
		err = env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return run(ctx, c, id) })
		if err != nil {
			return fmt.Errorf("lease %s: %w", id, err)
		}
		return nil
	})
}

func printLease(printer *cmdutil.Printer, res kv.LeaseResult, text string) error {
	out := map[string]any{"id": res.ID.String()}
	if res.TTL > 0 {
		out["ttl_ms"] = res.TTL.Milliseconds()
	}
	if res.Left > 0 {
		out["left_ms"] = res.Left.Milliseconds()
	}
	if res.Keys != nil {
		keys := make([]output.JSONKeyValue, len(res.Keys))
		for i, k := range res.Keys {
			keys[i].Key, keys[i].KeyBase64 = output.JSONText(k)
		}
		out["keys"] = keys
	}
	return printer.PrintValue(out, text)
}

func newLeaseKeepAliveCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var once bool
	cmd := &cobra.Command{
		Use: "keep-alive ID", Short: "Renew a lease until interrupted", Aliases: []string{"keepalive"},
		Annotations: cmdutil.Properties(cmdutil.LongRunning),
	}
	cmd.Flags().BoolVar(&once, "once", false, "renew the lease once")
	return leaseCommand(env, cmd, func(ctx context.Context, c *client.Client, id kv.LeaseID) error {
		if !once {
			return keepAlive(ctx, &env.Printer, c, id)
		}
		_, err := renewLease(ctx, &env.Printer, c, id)
		return err
	})
}

func renewLease(ctx context.Context, printer *cmdutil.Printer, c kv.Leaser, id kv.LeaseID) (time.Duration, error) {
	res, err := c.KeepAlive(ctx, id)
	if err != nil {
		return 0, err
	}
	return res.TTL, printLease(printer, res, fmt.Sprintf("lease %s renewed for %v", res.ID, res.TTL))
}

// keepAlive renews a lease three times per TTL until ctx ends or the lease no longer exists. It
// retries while the cluster is unavailable.
func keepAlive(ctx context.Context, printer *cmdutil.Printer, c kv.Leaser, id kv.LeaseID) error {
	pause := time.Second
	for {
		ttl, err := renewLease(ctx, printer, c, id)
		switch {
		case ctx.Err() != nil:
			return nil // an interrupt is the normal end
		case err == nil:
			pause = max(ttl/3, 10*time.Millisecond)
		case retry.Temporary(err):
			pause = min(pause, time.Second) // the lease has less time left after each failure
			fmt.Fprintf(printer.Err, "concord: %v\n", err)
		default:
			return err
		}
		if !retry.Sleep(ctx, pause) {
			return nil
		}
	}
}

func newLeaseRevokeCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "revoke ID", Short: "Revoke a lease and delete its keys",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return leaseCommand(env, cmd, func(ctx context.Context, c *client.Client, id kv.LeaseID) error {
		// Ignore an error: a caller without the permission to read the keys may still be allowed to
		// revoke the lease.
		if res, err := c.TimeToLive(ctx, id, true); err == nil && len(res.Keys) > 0 {
			fmt.Fprintf(env.Err, "keys to delete: %d, from %s to %s\n", len(res.Keys), output.Printable(res.Keys[0]),
				output.Printable(res.Keys[len(res.Keys)-1]))
		}
		if _, err := c.Revoke(keyclass.Intervention(ctx, "lease revoke"), id); err != nil {
			return err
		}
		return printLease(&env.Printer, kv.LeaseResult{ID: id}, fmt.Sprintf("lease %s revoked", id))
	})
}

func newLeaseTTLCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var keys bool
	cmd := &cobra.Command{Use: "ttl ID", Short: "Print the TTL and the remaining time of a lease", Aliases: []string{"timetolive"}}
	cmd.Flags().BoolVar(&keys, "keys", false, "also print the keys that are attached to the lease")
	return leaseCommand(env, cmd, func(ctx context.Context, c *client.Client, id kv.LeaseID) error {
		res, err := c.TimeToLive(ctx, id, keys)
		if err != nil {
			return err
		}
		text := fmt.Sprintf("lease %s: TTL %v, %v remaining", res.ID, res.TTL, res.Left)
		for _, k := range res.Keys {
			text += "\n" + quote.OneLine(k)
		}
		return printLease(&env.Printer, res, text)
	})
}

func newLeaseListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "ls", Short: "List the leases", Args: cobra.NoArgs, Aliases: []string{"list"}}
	long := cmd.Flags().Bool("long", false, "also print the TTL, the remaining time, the number of keys and the creator")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		if *long {
			return printLeaseDetails(ctx, env)
		}
		return env.PrintNames(ctx, "leases", func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) {
			res, err := c.Leases(ctx)
			ids := make([]string, len(res.IDs))
			for i, id := range res.IDs {
				ids[i] = id.String()
			}
			return ids, res.Header, err
		})
	})
}

func printLeaseDetails(ctx context.Context, env *cmdutil.Env) error {
	all, err := cmdutil.Call(ctx, env, (*client.Client).DescribeLeases)
	if err != nil {
		return err
	}
	if env.Format == "json" {
		leases := make([]map[string]any, len(all))
		for i, l := range all {
			leases[i] = map[string]any{
				"id": l.ID.String(), "ttl_ms": l.TTL.Milliseconds(), "left_ms": l.Left.Milliseconds(), "key_count": l.KeyCount, "creator": l.Creator,
			}
		}
		return output.PrintJSON(env.Out, map[string]any{"leases": leases})
	}
	rows := make([][]string, len(all))
	for i, l := range all {
		rows[i] = []string{l.ID.String(), kv.FormatDuration(l.TTL), kv.FormatDuration(l.Left), fmt.Sprint(l.KeyCount), output.OrDash(l.Creator)}
	}
	return output.PrintTable(env.Out, []string{"ID", "TTL", "REMAINING", "KEYS", "CREATED BY"}, rows)
}
