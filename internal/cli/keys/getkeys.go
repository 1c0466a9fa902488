package keys

import (
	"context"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// rangeFlags are the flags of 'concord get' that cannot be combined with --keys.
var rangeFlags = []string{"prefix", "from-key", "to", "limit", "sort", "order", "count", "consistency", "keys-only"}

// getKeys prints several keys from one revision, in the order of the arguments. If a key does not
// exist, it prints the other keys and returns an error with the code NotFound.
func getKeys(ctx context.Context, env *cmdutil.Env, flags *pflag.FlagSet, revision kv.Revision, keys []string) error {
	for _, name := range rangeFlags {
		if flags.Changed(name) {
			return usererr.Usagef("--keys and --%s cannot be combined", name)
		}
	}
	if err := cmdutil.CheckKeys(flags, 0, len(keys)); err != nil {
		return err
	}
	switch {
	case !flags.Changed("output"):
		env.Format = "table"
	case env.Format == "raw":
		return usererr.Usagef("--output raw requires a single key")
	}
	return env.WithState(ctx, &revision, func(ctx context.Context, s *cmdutil.State) error {
		found, err := kv.GetKeys(ctx, s, revision, keys...)
		if err != nil {
			return err
		}
		res := kv.RangeResult{Header: found.Header}
		var missing []string
		for i, k := range found.KVs {
			if k == nil {
				missing = append(missing, output.Printable([]byte(keys[i])))
			} else {
				res.KVs = append(res.KVs, *k)
			}
		}
		res.Count = int64(len(res.KVs))
		if len(res.KVs) > 0 || env.Format == "json" {
			err = printKVs(&env.Printer, res, true)
		}
		if err == nil && len(missing) > 0 {
			err = &kv.Error{Code: kv.NotFound, Message: "not found: " + strings.Join(missing, ", "), Err: kv.ErrKeyNotFound}
		}
		return err
	})
}
