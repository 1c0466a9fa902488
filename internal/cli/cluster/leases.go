package cluster

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

const leasesHelp = `Show or change which callers can revoke a lease without keys.

By default every caller can, as in etcd. With --protect, only the creator of the lease and
callers with the role root or concord:cluster can. To revoke a lease with keys, a caller
always needs the permission to write these keys.`

func newClusterLeasesCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "leases", Short: "Show or change which callers can revoke a lease without keys", Long: leasesHelp, Args: cobra.NoArgs,
		Example:     "  concord cluster leases --protect\n  concord cluster leases --protect=false",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	var rules kv.LeaseRules
	cmd.Flags().BoolVar(&rules.Protect, "protect", false, "let only its creator or an administrator revoke a lease without keys")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
			if cmd.Flags().Changed("protect") {
				err = c.SetLeaseRules(ctx, rules)
			} else {
				rules, err = c.LeaseRules(ctx)
			}
			if err != nil {
				return err
			}
			callers := "Every caller"
			if rules.Protect {
				callers = "Only its creator or an administrator"
			}
			return env.PrintValue(wire.LeaseRules(rules), callers+" can revoke a lease without keys.")
		})
	})
}
