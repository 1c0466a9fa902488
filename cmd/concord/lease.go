package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

func newLeaseCommand(g *globals) *cobra.Command {
	return newCommandGroup("lease", "Grant, renew, revoke and list leases",
		"A lease deletes the keys that are attached to it when it expires or is revoked. See\n'concord put --lease'.",
		newLeaseGrantCommand(g), newLeaseKeepAliveCommand(g), newLeaseRevokeCommand(g), newLeaseTTLCommand(g), newLeaseListCommand(g))
}

func newLeaseGrantCommand(g *globals) *cobra.Command {
	var id leaseID
	cmd := &cobra.Command{
		Use: "grant TTL", Short: "Grant a lease and print its ID",
		Long: "Grant a lease and print its ID. The lease expires after TTL, unless it is renewed with\n" +
			"'concord lease keep-alive'. A TTL without a unit is in seconds.",
		Example: "  concord lease grant 30s", Args: cobra.ExactArgs(1),
	}
	cmd.Flags().Var(&id, "id", "use this lease ID, in hexadecimal")
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		duration, err := parseTTL(args[0])
		if err != nil {
			return usagef("invalid TTL %q: %w", args[0], err)
		}
		return g.withClient(ctx, func(ctx context.Context, c *client.Client) error {
			res, err := c.Grant(ctx, kv.Grant{TTL: duration, ID: kv.LeaseID(id)})
			if err != nil {
				return err
			}
			return g.printLease(res, res.ID.String())
		})
	})
}

func (g *globals) leaseCommand(cmd *cobra.Command, run func(context.Context, *client.Client, kv.LeaseID) error) *cobra.Command {
	cmd.Args = cobra.ExactArgs(1)
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		id, err := parseLease(args[0])
		if err != nil {
			return err
		}
		err = g.withClient(ctx, func(ctx context.Context, c *client.Client) error { return run(ctx, c, id) })
		if err != nil {
			return fmt.Errorf("lease %s: %w", id, err)
		}
		return nil
	})
}

func (g *globals) printLease(res kv.LeaseResult, text string) error {
	out := map[string]any{"id": res.ID.String()}
	if res.TTL > 0 {
		out["ttl_ms"] = res.TTL.Milliseconds()
	}
	if res.Left > 0 {
		out["left_ms"] = res.Left.Milliseconds()
	}
	if res.Keys != nil {
		keys := make([]jsonKV, len(res.Keys))
		for i, k := range res.Keys {
			keys[i].Key, keys[i].KeyBase64 = jsonText(k)
		}
		out["keys"] = keys
	}
	return g.printValue(out, text)
}

func newLeaseKeepAliveCommand(g *globals) *cobra.Command {
	var once bool
	cmd := &cobra.Command{
		Use: "keep-alive ID", Short: "Renew a lease until interrupted", Aliases: []string{"keepalive"},
	}
	cmd.Flags().BoolVar(&once, "once", false, "renew the lease once")
	return g.leaseCommand(cmd, func(ctx context.Context, c *client.Client, id kv.LeaseID) error {
		if !once {
			return g.keepAlive(ctx, c, id)
		}
		_, err := g.renewLease(ctx, c, id)
		return err
	})
}

func (g *globals) renewLease(ctx context.Context, c *client.Client, id kv.LeaseID) (time.Duration, error) {
	res, err := c.KeepAlive(ctx, id)
	if err != nil {
		return 0, err
	}
	return res.TTL, g.printLease(res, fmt.Sprintf("lease %s renewed for %v", res.ID, res.TTL))
}

// keepAlive renews a lease three times per TTL until ctx ends or the lease no longer exists. It
// retries while the cluster is unavailable.
func (g *globals) keepAlive(ctx context.Context, c *client.Client, id kv.LeaseID) error {
	pause := time.Second
	for {
		ttl, err := g.renewLease(ctx, c, id)
		switch {
		case ctx.Err() != nil:
			return nil // an interrupt is the normal end
		case err == nil:
			pause = max(ttl/3, 10*time.Millisecond)
		case kv.CodeOf(err) == kv.Unavailable:
			fmt.Fprintf(g.std.err, "concord: %v\n", err)
		default:
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

func newLeaseRevokeCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "revoke ID", Short: "Revoke a lease and delete its keys"}
	return g.leaseCommand(cmd, func(ctx context.Context, c *client.Client, id kv.LeaseID) error {
		if res, err := c.TimeToLive(ctx, id, true); err == nil && len(res.Keys) > 0 { // without the permission to read, it can still revoke
			fmt.Fprintf(g.std.err, "keys to delete: %d, from %s to %s\n", len(res.Keys), printable(res.Keys[0]), printable(res.Keys[len(res.Keys)-1]))
		}
		if _, err := c.Revoke(ctx, id); err != nil {
			return err
		}
		return g.printLease(kv.LeaseResult{ID: id}, fmt.Sprintf("lease %s revoked", id))
	})
}

func newLeaseTTLCommand(g *globals) *cobra.Command {
	var keys bool
	cmd := &cobra.Command{Use: "ttl ID", Short: "Print the TTL and the remaining time of a lease", Aliases: []string{"timetolive"}}
	cmd.Flags().BoolVar(&keys, "keys", false, "also print the keys that are attached to the lease")
	return g.leaseCommand(cmd, func(ctx context.Context, c *client.Client, id kv.LeaseID) error {
		res, err := c.TimeToLive(ctx, id, keys)
		if err != nil {
			return err
		}
		text := fmt.Sprintf("lease %s: TTL %v, %v remaining", res.ID, res.TTL, res.Left)
		for _, k := range res.Keys {
			text += "\n" + oneLine(k)
		}
		return g.printLease(res, text)
	})
}

func newLeaseListCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "ls", Short: "List the leases", Args: cobra.NoArgs, Aliases: []string{"list"}}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, _ []string) error {
		return g.printNames(ctx, "leases", func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) {
			res, err := c.Leases(ctx)
			ids := make([]string, len(res.IDs))
			for i, id := range res.IDs {
				ids[i] = id.String()
			}
			return ids, res.Header, err
		})
	})
}
