// Package keys contains the commands that read, write and watch keys and leases.
package keys

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

type getOptions struct {
	revision, limit flagvalue.NonNegative
	sort, order     string
	consistency     string
	keysOnly, count bool
}

var sortTargets = map[string]kv.SortTarget{
	"key": kv.SortByKey, "version": kv.SortByVersion, "create": kv.SortByCreate,
	"mod": kv.SortByMod, "value": kv.SortByValue,
}

var sortOrders = map[string]kv.SortOrder{"": kv.NoSort, "asc": kv.Ascending, "desc": kv.Descending}

// NewGetCommand returns the command 'concord get'.
func NewGetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts getOptions
	var keys cmdutil.RangeFlags
	var list bool
	cmd := &cobra.Command{
		Use: "get KEY", Short: "Print a key, or several keys", SuggestFor: []string{"read", "cat"},
		Long: "Print the value of a key, or several keys. If KEY does not exist, the exit code is 3.\n\n" +
			"For a list of keys, use --keys.",
		Example: "  concord get greeting\n  concord get --prefix svc/ -o json\n  concord get svc/a --to svc/f\n" +
			"  concord get --keys db/host db/port db/user\n" +
			"  concord get greeting --rev 7\n  concord get greeting --at 5m\n  concord get logo -o raw > logo.png",
		Args: func(cmd *cobra.Command, args []string) error {
			if list {
				return cobra.MinimumNArgs(1)(cmd, args)
			}
			return cobra.RangeArgs(1, 2)(cmd, args)
		},
		Annotations: cmdutil.Properties(cmdutil.AnyMember),
	}
	opts.addFlags(env, cmd.Flags())
	keys.AddFlags(cmd)
	cmd.Flags().BoolVar(&list, "keys", false, "print exactly the keys in the arguments, all from one revision")
	cmd.Flags().BoolVar(&opts.keysOnly, "keys-only", false, "print keys without values")
	env.Command(cmd, []string{"value", "table", "json", "jsonl", "raw"}, func(ctx context.Context, args []string) error {
		if list {
			return getKeys(ctx, env, cmd.Flags(), kv.Revision(opts.revision), args)
		}
		return runGet(ctx, env, opts, &keys, args, cmd.Flags().Changed("output"))
	})
	cmd.Flags().Lookup("output").Usage += " (the value without a newline). The default for several keys is table"
	return cmd
}

func runGet(ctx context.Context, env *cmdutil.Env, opts getOptions, keys *cmdutil.RangeFlags, args []string, formatSet bool) error {
	key, end, err := keys.Range(args)
	if err != nil {
		return err
	}
	r, err := opts.request(key, end)
	if err != nil {
		return err
	}
	single := len(r.End) == 0
	switch {
	case !single && !formatSet:
		env.Format = "table"
	case !single && env.Format == "raw":
		return usererr.Usagef("--output raw requires a single key")
	}
	return printRange(ctx, env, r, single)
}

func (o *getOptions) addFlags(env *cmdutil.Env, flags *pflag.FlagSet) {
	env.AddStateFlags(flags, &o.revision)
	flags.Var(&o.limit, "limit", "maximum number of keys; 0 means no limit")
	flags.StringVar(&o.sort, "sort", "key", "sort by key, version, create (revision of creation), mod (revision of the last change) or value")
	flags.StringVar(&o.order, "order", "", "sort order: asc or desc")
	flags.StringVar(&o.consistency, "consistency", "strong", "strong (linearizable), leader (the leader can respond without a quorum, "+
		"see 'concord cluster reads') or eventual (serializable: can be outdated)")
	flags.BoolVar(&o.count, "count", false, "print only the number of keys")
}

func (o *getOptions) request(key []byte, end []byte) (kv.Range, error) {
	level, err := kv.ParseReadLevel(o.consistency)
	if err != nil {
		return kv.Range{}, usererr.Usagef("invalid value %q for --consistency: must be strong, leader or eventual", o.consistency)
	}
	by, ok := sortTargets[o.sort]
	if !ok {
		return kv.Range{}, usererr.Usagef("invalid value %q for --sort: must be key, version, create, mod or value", o.sort)
	}
	order, ok := sortOrders[o.order]
	if !ok {
		return kv.Range{}, usererr.Usagef("invalid value %q for --order: must be asc or desc", o.order)
	}
	return kv.Range{
		Key: key, End: end, Revision: kv.Revision(o.revision), Limit: int64(o.limit), Level: level,
		Sort: kv.Sort{By: by, Order: order}, KeysOnly: o.keysOnly, CountOnly: o.count,
	}, nil
}

// printRange reads the range r and prints its keys. If single is true, a missing key is an error.
func printRange(ctx context.Context, env *cmdutil.Env, r kv.Range, single bool) error {
	return env.WithState(ctx, &r.Revision, func(ctx context.Context, s *cmdutil.State) error {
		res, err := s.Range(ctx, r)
		if err != nil {
			return cmdutil.NameDeniedRead(err, r.Key, r.End)
		}
		err = printRangeResult(&env.Printer, r, res, single)
		notFound := errors.Is(err, kv.ErrKeyNotFound)
		looksBelow := notFound && bytes.HasSuffix(r.Key, []byte("/")) // suggestPrefix then knows more than the note
		if res.Count == 0 && !looksBelow {
			env.NoteNoKeys(r.Key, r.End)
		}
		if notFound {
			return suggestPrefix(ctx, env.Streams, s, r, err)
		}
		return err
	})
}

// suggestPrefix adds the hint "use --prefix" to notFound if there are keys below the missing key,
// such as "app/port" below "app".
func suggestPrefix(ctx context.Context, std cmdutil.Streams, s kv.KV, r kv.Range, notFound error) error {
	prefix := string(r.Key)
	if !strings.HasSuffix(prefix, "/") {
		// In scripts, skip the hint about --prefix, because it costs an extra request.
		if !output.IsTerminal(std.Err) {
			return notFound
		}
		prefix += "/"
	}
	r.Key, r.End, r.Sort = []byte(prefix), kv.Prefix([]byte(prefix)), kv.Sort{}
	r.Limit, r.KeysOnly, r.NoCount = 1, true, true
	if res, err := s.Range(ctx, r); err != nil || len(res.KVs) == 0 {
		return notFound
	}
	command := "concord get --prefix " + quote.Shell(quote.OneLine(prefix))
	return usererr.WithHint(notFound, "Other keys start with this name. To print them, run: "+command)
}

func printRangeResult(printer *cmdutil.Printer, r kv.Range, res kv.RangeResult, single bool) error {
	if r.CountOnly {
		return printCount(printer, res)
	}
	if single && len(res.KVs) == 0 {
		return &kv.Error{Code: kv.NotFound, Message: "key " + output.Printable(r.Key) + " not found", Err: kv.ErrKeyNotFound}
	}
	return printKVs(printer, res, !r.KeysOnly)
}

func printCount(printer *cmdutil.Printer, res kv.RangeResult) error {
	if printer.Format == "json" || printer.Format == "jsonl" {
		return output.PrintJSONLine(printer.Out, map[string]int64{"count": res.Count, "revision": int64(res.Revision)})
	}
	_, err := fmt.Fprintln(printer.Out, res.Count)
	return err
}

func printKVs(printer *cmdutil.Printer, res kv.RangeResult, values bool) error {
	out := printer.Out
	switch printer.Format {
	case "value", "raw":
		end := "\n"
		if printer.Format == "raw" {
			end = ""
			out = output.Unescaped(out)
		}
		for i := range res.KVs {
			text := string(res.KVs[i].Value)
			if !values {
				text = quote.OneLine(res.KVs[i].Key)
			}
			if _, err := io.WriteString(out, text+end); err != nil {
				return err
			}
		}
		return nil
	case "table":
		return printKVTable(printer.Streams, res, values)
	}
	kvs := make([]output.JSONKeyValue, len(res.KVs))
	for i := range res.KVs {
		kvs[i] = output.ToJSONKeyValue(&res.KVs[i], res.Time, values)
	}
	if printer.Format == "jsonl" {
		return output.PrintJSONLines(out, kvs)
	}
	return output.PrintJSON(out, map[string]any{
		"kvs": kvs, "count": res.Count, "more": res.More, "revision": int64(res.Revision),
	})
}

func printKVTable(std cmdutil.Streams, res kv.RangeResult, values bool) error {
	header := []string{"KEY", "VALUE", "REVISION", "VERSION", "LEASE", "TTL"}
	if !values {
		header = append(header[:1], header[2:]...)
	}
	rows := make([][]string, len(res.KVs))
	for i := range res.KVs {
		k := &res.KVs[i]
		row := []string{output.Printable(k.Key)}
		if values {
			row = append(row, output.Printable(k.Value))
		}
		rows[i] = append(row, strconv.FormatInt(int64(k.ModRevision), 10),
			strconv.FormatInt(k.Version, 10), leaseText(k.Lease), ttlLeft(k.Expires, res.Time))
	}
	if err := output.PrintTable(std.Out, header, rows); err != nil {
		return err
	}
	if res.More {
		fmt.Fprintf(std.Err, "%d of %d keys printed; increase --limit to print more\n", len(res.KVs), res.Count)
	}
	return nil
}

// ttlLeft returns the time until the expiry time t, or "-" if the key does not expire.
func ttlLeft(t, now kv.Time) string {
	if t == 0 {
		return "-"
	}
	return max(0, t.Sub(now)).String()
}

func leaseText(id kv.LeaseID) string {
	if id == 0 {
		return "-"
	}
	return id.String()
}
