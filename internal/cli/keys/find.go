package keys

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const findHelp = `Print the keys that match a condition. Without KEY, the command searches all keys. The member
evaluates the condition, so only matching keys are sent.

A condition compares fields of JSON values:
  role == "web" && weight > 0        two fields; also: || (or), ! (not), != < <= >=
  zone in ["eu-1", "eu-2"]           one of several values
  host matches "^db[0-9]+$"          also: contains, startsWith, endsWith
  limits.cpu > 2 && tags[0] == "a"   fields of objects, elements of lists
  any(ports, # == 443)               also: all, none, count; # is the element
  len(tags) > 1                      also: lower, upper, int, float

These names are not fields: key, value (the complete value), raw (its text), version,
create_revision, mod_revision and lease. A JSON field with such a name is value.NAME.
A missing field is equal to nil, like a field with the value null. Values that are not JSON
objects match only conditions without fields, such as raw contains "10.0.0.1".`

// NewFindCommand returns the command 'concord find'.
func NewFindCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts getOptions
	var keys cmdutil.RangeFlags
	cmd := &cobra.Command{
		Use: "find [KEY] CONDITION", Short: "Print the keys whose values match a condition", Long: findHelp,
		Example: "  concord find --prefix svc/ 'role == \"web\" && weight > 0'\n" +
			"  concord find 'raw contains \"10.0.0.1\"' --keys-only -o value\n" +
			"  concord find --prefix svc/ 'status != \"ok\"' --count",
		Args: cobra.RangeArgs(1, 2),
	}
	opts.addFlags(env, cmd.Flags())
	keys.AddFlags(cmd)
	cmd.Flags().BoolVar(&opts.keysOnly, "keys-only", false, "print keys without values")
	return env.Command(cmd, []string{"table", "json", "jsonl", "value"}, func(ctx context.Context, args []string) error {
		key, end, err := searchedRange(&keys, args[:len(args)-1])
		if err != nil {
			return err
		}
		r, err := opts.request(key, end)
		if err != nil {
			return err
		}
		return find(ctx, env, r, args[len(args)-1])
	})
}

// searchedRange returns the key range that 'concord find' searches: all keys if KEY is omitted.
func searchedRange(f *cmdutil.RangeFlags, args []string) (key, end []byte, err error) {
	if len(args) == 0 {
		if f.Prefix || f.FromKey || f.To != "" {
			return nil, nil, usererr.Usagef("--prefix, --from-key and --to require KEY before the condition")
		}
		return cmdutil.KeyRange(nil, nil, true, false)
	}
	first := f.Flags.NArg() - len(args) - 1
	if err := cmdutil.CheckKeys(f.Flags, first, first+1); err != nil {
		return nil, nil, err
	}
	return cmdutil.KeyRange([]byte(args[0]), []byte(f.To), f.Prefix, f.FromKey)
}

func find(ctx context.Context, env *cmdutil.Env, r kv.Range, where string) error {
	return env.WithState(ctx, &r.Revision, func(ctx context.Context, c *cmdutil.State) error {
		res, err := c.Find(ctx, r, where)
		if err != nil {
			return err
		}
		if err := printFound(&env.Printer, &res, &r); err != nil {
			return err
		}
		if res.Scanned == 0 {
			env.NoteNoKeys(r.Key, r.End)
		}
		if res.Hint != "" {
			fmt.Fprintf(env.Err, "%s\n", res.Hint)
		}
		if res.Skipped > 0 {
			fmt.Fprintf(env.Err, "%d of %d keys skipped: their values are not JSON objects, or too large or deep\n", res.Skipped, res.Scanned)
		}
		if res.More {
			fmt.Fprintln(env.Err, "more keys match; increase --limit to print them")
		}
		return nil
	})
}

type foundKeys struct {
	KVs      []output.JSONKeyValue `json:"kvs"`
	More     bool                  `json:"more"`
	Revision int64                 `json:"revision"`
	Scanned  int64                 `json:"scanned"`
	Skipped  int64                 `json:"skipped"`
}

func printFound(printer *cmdutil.Printer, res *client.FindResult, r *kv.Range) error {
	switch {
	case r.CountOnly:
		return printCount(printer, res.RangeResult)
	case printer.Format != "json":
		keys := res.RangeResult
		keys.More = false // find prints the note, because the total number is not known
		return printKVs(printer, keys, !r.KeysOnly)
	}
	out := foundKeys{
		KVs: make([]output.JSONKeyValue, len(res.KVs)), More: res.More, Revision: int64(res.Revision),
		Scanned: res.Scanned, Skipped: res.Skipped,
	}
	for i := range res.KVs {
		out.KVs[i] = output.ToJSONKeyValue(&res.KVs[i], res.Time, !r.KeysOnly)
	}
	return output.PrintJSON(printer.Out, out)
}
