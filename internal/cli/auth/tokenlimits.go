package auth

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const tokenSetHelp = `Change the limits of an access token on all members, while the token is in use. Limits
that you omit keep their values.

Each member counts requests and watches separately. For this token, --rate and --watches
replace the members' settings --rate-limit and --max-watches. Existing watches and leases
remain, even above a new limit. 'concord top --callers' shows the current use.

A member delays the requests above the rate, and rejects those that would wait over 1.5s.`

const tokenSuspendHelp = `Reject all requests of an access token and interrupt its watches, until you run
'concord token resume'.

For clients with this token, the cluster is unavailable. They retry, and their watches
continue after the suspension. They cannot renew leases, so their locks and registered
services expire.`

func newTokenSetCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set ID|NAME", Short: "Limit the request rate, watches and leases of an access token", Long: tokenSetHelp,
		Example: "  concord token set web --rate 500 --watches 1000 --leases 100\n  concord token set web --rate 0",
	}
	rate := cmd.Flags().Int64("rate", 0, "requests per second on each member; 0 means the limit of the member")
	watches := cmd.Flags().Int64("watches", 0, "watches on each member; 0 means the limit of the member")
	leases := cmd.Flags().Int64("leases", 0, "leases in the cluster; 0 means no limit")
	return changeTokenCommand(std, cmd, func() (c kv.TokenChange, err error) {
		ifSet := func(flag string, n *int64) *int64 {
			if !cmd.Flags().Changed(flag) {
				return nil
			}
			if *n < 0 || *n > kv.MaxTokenLimit {
				err = usererr.Usagef("invalid value %d for --%s: must be 0 to %d", *n, flag, kv.MaxTokenLimit)
			}
			return n
		}
		c = kv.TokenChange{Rate: ifSet("rate", rate), Watches: ifSet("watches", watches), Leases: ifSet("leases", leases)}
		if c == (kv.TokenChange{}) {
			err = usererr.Usagef("specify --rate, --watches or --leases; 'concord token ls' shows the current limits")
		}
		return c, err
	})
}

func newTokenSuspendCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{Use: "suspend ID|NAME", Short: "Reject all requests of an access token until it is resumed", Long: tokenSuspendHelp}
	return changeTokenCommand(std, cmd, func() (kv.TokenChange, error) { return kv.TokenChange{Suspended: new(true)}, nil })
}

func newTokenResumeCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{Use: "resume ID|NAME", Short: "Accept the requests of a suspended access token again"}
	return changeTokenCommand(std, cmd, func() (kv.TokenChange, error) { return kv.TokenChange{Suspended: new(false)}, nil })
}

// changeTokenCommand sets up a command that changes one access token. The callback returns the
// change to make.
func changeTokenCommand(std cmdutil.Streams, cmd *cobra.Command, describe func() (kv.TokenChange, error)) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd.Args, cmd.Annotations = cobra.ExactArgs(1), cmdutil.Properties(cmdutil.Writes)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		change, invalid := describe()
		name, _, err := parseTokenArgument(args[0])
		if err = cmp.Or(err, invalid); err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			t, h, err := c.ChangeTokenByName(ctx, name, change)
			if err != nil {
				return err
			}
			state := cmp.Or(t.Limits.String(), "no limits")
			if !t.Limits.Suspended {
				state = "active, " + state
			}
			changed := wire.ChangedToken{Token: wire.FromToken(&t, h.Time), Header: wire.FromHeader(h)}
			return env.PrintValue(changed, "token "+tokenLabel(t.ID.String(), t.Name)+": "+state)
		})
	})
}
