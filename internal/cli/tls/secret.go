package tls

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
)

// NewSecretCommand returns the command 'concord secret'.
func NewSecretCommand(std cmdutil.Streams) *cobra.Command {
	return &cobra.Command{
		Use: "secret [FILE]", Short: "Generate a cluster secret",
		Long: "Generate a cluster secret with 130 random bits. The command prints it, or writes it to a\n" +
			"new file that only its owner can read. All members of a cluster require the same secret.\n" +
			"A process that has the secret can join the cluster and read all data.",
		Example: "  concord secret cluster.secret",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				_, err := fmt.Fprintln(std.Out, concord.NewSecret())
				return err
			}
			if err := flagvalue.CheckPath(args[0]); err != nil {
				return err
			}
			err := certs.CreateFile(args[0], []byte(concord.NewSecret()+"\n"), 0o600)
			if errors.Is(err, fs.ErrExist) {
				err = usererr.WithHint(err,
					"The file was not changed, because all members of a cluster need the same secret. For another cluster, specify another file.")
			}
			return err
		},
	}
}
