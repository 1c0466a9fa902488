// Package serve contains the commands that run members, and the command that discovers them.
package serve

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// NewServeCommand returns the command 'concord serve'.
func NewServeCommand(std cmdutil.Streams) *cobra.Command {
	s := daemon.DefaultSettings()
	var config string
	cmd := &cobra.Command{
		Use: "serve", Short: "Run one member",
		Long: "Run one member of a cluster. Use the same flags at every start.\n\n" +
			"  --cluster NAME  The members discover each other on the local network, or with --join.\n" +
			"  --peers LIST    The members are listed.\n" +
			"  neither         The member forms a cluster alone.\n\n" +
			"Each flag can also be set in the file of --config (YAML with the name of the flag as key),\n" +
			"or in the environment: --data-dir is CONCORD_DATA_DIR. A flag takes precedence over the\n" +
			"environment, and the environment over the file.",
		Example: "  concord serve --data-dir data\n" +
			"  concord serve --cluster demo --secret-file secret --data-dir data\n" +
			"  concord serve --name n1 --data-dir d1 --client-addr 127.0.0.1:2379 \\\n" +
			"    --peers n1=127.0.0.1:2380,n2=127.0.0.1:2480,n3=127.0.0.1:2580",
		Args: cobra.NoArgs,
		// --config and --backup-to accept only one value each. Other flags may be repeated, because
		// users of the Helm chart override a setting by passing its flag again.
		Annotations: cmdutil.Properties(cmdutil.RunsMembers, cmdutil.SingleValue("config", "backup-to")),
	}
	s.AddFlags(cmd.Flags())
	cmd.Flags().StringVar(&config, "config", os.Getenv(envvar.Config), "settings file (CONCORD_CONFIG)")
	flags := cmd.Flags()
	daemon.SetValueRules(flags)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		hasServed := false
		s.OnServing = func() { hasServed = true }
		defer func() {
			if err == nil {
				return
			}
			if !hasServed || usererr.IsUsage(err) {
				s.ReportFailedStart(cmd.Context(), err)
			}
			err = member.MarkReported(err)
		}()
		done := s.ReportIfStartHangs(cmd.Context(), config)
		err = s.Load(cmd.Flags(), config)
		done()
		if err != nil {
			return err
		}
		if err := flagvalue.Check(flags, std.Err); err != nil { // check again, now with the values from the environment and the file
			return err
		}
		return daemon.Serve(cmd.Context(), s, daemon.ServeOptions{Stderr: std.Err, ReloadOnHangup: cmdutil.ReloadOnHangup()})
	}
	return cmd
}
