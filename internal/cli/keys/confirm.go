package keys

import (
	"context"
	"fmt"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

// shownKeys is the maximum number of keys that a command lists before it deletes them.
const shownKeys = 5

// confirmDelete prints which ranges of keys the deletes in ops affect. On a terminal it also prints
// the first keys, and asks for confirmation if there are several.
func confirmDelete(ctx context.Context, env *cmdutil.Env, s kv.Store, ops ...kv.Op) error {
	for _, op := range ops {
		if op.Kind != kv.OpDelete || len(op.End) == 0 {
			continue
		}
		text := "delete " + cmdutil.RangeText(op.Key, op.End)
		if !env.Interactive() {
			fmt.Fprintln(env.Err, text)
			continue
		}
		res, err := s.Range(ctx, kv.Range{Key: op.Key, End: op.End, Limit: shownKeys, KeysOnly: true})
		switch {
		case kv.CodeOf(err) == kv.PermissionDenied && err != nil:
			text += ": unknown keys, because you have no permission to read them"
		case err != nil:
			return err
		case res.Count < 2:
			continue
		default:
			text += fmt.Sprintf(": %d keys", res.Count)
			for i := range res.KVs {
				text += "\n  " + output.Printable(res.KVs[i].Key)
			}
			if res.More {
				text += "\n  …"
			}
		}
		if err := env.Confirm(ctx, text); err != nil {
			return err
		}
	}
	return nil
}
