package cmdutil

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

// RemoveRuleCommand returns the command 'concord quota rm' or 'concord schema rm'. noun is "quota"
// or "schema".
func RemoveRuleCommand(std Streams, noun string, remove func(*client.Client, context.Context, string) error) *cobra.Command {
	env := NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "rm PREFIX", Aliases: []string{"remove"}, Short: "Remove a " + noun + ", and keep the keys", Args: cobra.ExactArgs(1),
		Example: "  concord " + noun + " rm app/", Annotations: Properties(Writes),
	}, ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmp.Or(CheckNotEmpty("PREFIX", args), CheckKey("prefix", args[0])); err != nil {
			return err
		}
		if err := env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return remove(c, ctx, args[0]) }); err != nil {
			return err
		}
		return env.PrintValue(wire.RemovedRule{Prefix: args[0]}, "OK")
	})
}

// PrintViolations prints one line per violation.
func PrintViolations(w io.Writer, all []kv.Violation) {
	for _, v := range all {
		label := "invalid"
		if v.Warn {
			label = "warning"
		}
		fmt.Fprintf(w, "%s: %s\n", label, output.ReplaceUnprintable(v.String()))
	}
}

// WarnOfViolations prints a warning if the given writes violate a schema that is not enforced.
// Enforced schemas need no warning, because the cluster rejects the writes.
func (env *Env) WarnOfViolations(ctx context.Context, s kv.KV, writes []kv.Op) {
	if all := Violations(ctx, s, writes); len(all) > 0 && all[0].Warn {
		PrintViolations(env.Err, all)
	}
}

// Violations asks the cluster which schema rules the writes would violate. The result is only for
// messages: it is empty if the server does not support this check, as with etcd.
func Violations(ctx context.Context, s kv.KV, writes []kv.Op) (all []kv.Violation) {
	if admin, ok := s.(kv.SchemaAdmin); ok {
		ctx, cancel := context.WithTimeout(ctx, hintTimeout)
		defer cancel()
		all, _ = admin.CheckWrites(ctx, writes)
	}
	return all
}
