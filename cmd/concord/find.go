package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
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

func newFindCommand(g *globals) *cobra.Command {
	var opts getOptions
	var keys keysFlags
	cmd := &cobra.Command{
		Use: "find [KEY] CONDITION", Short: "Print the keys whose values match a condition", Long: findHelp,
		Example: "  concord find --prefix svc/ 'role == \"web\" && weight > 0'\n  concord find 'raw contains \"10.0.0.1\"' --keys-only -o value\n" +
			"  concord find --prefix svc/ 'status != \"ok\"' --count",
		Args: cobra.RangeArgs(1, 2),
	}
	opts.addFlags(g, cmd.Flags())
	keys.add(cmd)
	cmd.Flags().BoolVar(&opts.keysOnly, "keys-only", false, "print keys without values")
	return g.clientCommand(cmd, []string{"table", "json", "jsonl", "value"}, func(ctx context.Context, args []string) error {
		key, end, err := keys.searched(args[:len(args)-1])
		if err != nil {
			return err
		}
		r, err := opts.request(key, end)
		if err != nil {
			return err
		}
		return g.find(ctx, r, args[len(args)-1])
	})
}

// searched returns the key range that 'concord find' searches: all keys if KEY is omitted.
func (f *keysFlags) searched(args []string) (key, end []byte, err error) {
	if len(args) == 0 {
		if f.prefix || f.fromKey || f.to != "" {
			return nil, nil, usagef("--prefix, --from-key and --to require KEY before the condition")
		}
		return keyRange(nil, nil, true, false)
	}
	first := f.flags.NArg() - len(args) - 1
	if err := checkKeys(f.flags, first, first+1); err != nil {
		return nil, nil, err
	}
	return keyRange([]byte(args[0]), []byte(f.to), f.prefix, f.fromKey)
}

func (g *globals) find(ctx context.Context, r kv.Range, where string) error {
	return g.withState(ctx, &r.Revision, func(ctx context.Context, c *client.Client) error {
		res, err := c.Find(ctx, r, where)
		if err != nil {
			return err
		}
		if err := g.printFound(&res, &r); err != nil {
			return err
		}
		if res.Hint != "" {
			fmt.Fprintf(g.std.err, "%s\n", res.Hint)
		}
		if res.Skipped > 0 {
			fmt.Fprintf(g.std.err, "%d of %d keys skipped: their values are not JSON objects, or too large\n", res.Skipped, res.Scanned)
		}
		if res.More {
			fmt.Fprintln(g.std.err, "more keys match; increase --limit to print them")
		}
		return nil
	})
}

type foundKeys struct {
	KVs      []jsonKV `json:"kvs"`
	More     bool     `json:"more"`
	Revision int64    `json:"revision"`
	Scanned  int64    `json:"scanned"`
	Skipped  int64    `json:"skipped"`
}

func (g *globals) printFound(res *client.FindResult, r *kv.Range) error {
	switch {
	case r.CountOnly:
		return g.printCount(res.RangeResult)
	case g.output != "json":
		keys := res.RangeResult
		keys.More = false // the method find prints the note, because the total number is not known
		return g.printKVs(keys, !r.KeysOnly)
	}
	out := foundKeys{KVs: make([]jsonKV, len(res.KVs)), More: res.More, Revision: int64(res.Revision), Scanned: res.Scanned, Skipped: res.Skipped}
	for i := range res.KVs {
		out.KVs[i] = toJSONKV(&res.KVs[i], res.Time, !r.KeysOnly)
	}
	return printJSON(g.std.out, out)
}
