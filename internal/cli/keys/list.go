package keys

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// NewListCommand returns the command 'concord ls'.
func NewListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts getOptions
	var oneLevel, tree bool
	cmd := &cobra.Command{
		Use: "ls [PREFIX]", Short: "List all keys, or the keys that start with PREFIX", SuggestFor: []string{"list"},
		Long: "List all keys, or the keys that start with PREFIX. With --one-level, list only one level,\n" +
			"as a directory listing does: keys with a common start up to the next / are one line.\n\n" +
			"The keys that Concord reserves for its own data are hidden. To list them, specify the\n" +
			"PREFIX " + kv.ReservedPrefix,
		Example:     "  concord ls\n  concord ls svc/ -o value\n  concord ls --one-level svc/\n  concord ls --count",
		Args:        cobra.MaximumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.AnyMember),
	}
	opts.addFlags(env, cmd.Flags())
	cmd.Flags().Bool("prefix", true, "accepted for compatibility with get")
	cmd.Flags().Lookup("prefix").Hidden = true
	cmd.Flags().BoolVar(&oneLevel, "one-level", false, "list one level, with the number of keys below each name")
	cmd.Flags().BoolVar(&tree, "tree", false, "list all levels as a tree, with the number of keys below each name")
	return env.Command(cmd, []string{"value", "table", "json", "jsonl"}, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKeys(cmd.Flags(), 0, len(args)); err != nil {
			return err
		}
		opts.keysOnly = true
		prefix := []byte(strings.Join(args, ""))
		key, end, err := cmdutil.KeyRange(prefix, nil, true, false)
		if err != nil {
			return err
		}
		r, err := opts.request(key, end)
		if err != nil {
			return err
		}
		if !oneLevel && !tree {
			return listRange(ctx, env, r, prefix)
		}
		for _, name := range []string{"sort", "order", "count"} {
			if cmd.Flags().Changed(name) {
				return usererr.Usagef("--one-level and --tree cannot be combined with --%s", name)
			}
		}
		switch formatSet := cmd.Flags().Changed("output"); {
		case oneLevel && tree:
			return usererr.Usagef("--one-level and --tree cannot be combined")
		case tree && (formatSet || opts.limit > 0):
			return usererr.Usagef("--tree cannot be combined with --output and --limit")
		case tree:
			return env.WithState(ctx, &r.Revision, func(ctx context.Context, s *cmdutil.State) error {
				return printTree(ctx, env, s, prefix, r.Revision)
			})
		case !formatSet:
			env.Format = "table"
		}
		return listLevel(ctx, env, r, prefix)
	})
}

// listRange prints the keys in r, which all start with prefix. It hides the keys under
// [kv.ReservedPrefix], unless prefix itself starts with kv.ReservedPrefix.
func listRange(ctx context.Context, env *cmdutil.Env, r kv.Range, prefix []byte) error {
	reserved := []byte(kv.ReservedPrefix)
	if !bytes.HasPrefix(reserved, prefix) || len(prefix) == len(reserved) {
		return printRange(ctx, env, r, false)
	}
	return env.WithState(ctx, &r.Revision, func(ctx context.Context, s *cmdutil.State) error {
		hidden, err := s.Range(ctx, kv.Range{Key: reserved, End: kv.Prefix(reserved), CountOnly: true, Revision: r.Revision, Level: r.Level})
		if err != nil {
			return cmdutil.NameDeniedRead(err, r.Key, r.End)
		}
		limit := r.Limit
		if hidden.Count > 0 && r.Revision == 0 {
			r.Revision = hidden.Revision
		}
		if limit > 0 {
			r.Limit += min(hidden.Count, math.MaxInt64-limit)
		}
		res, err := s.Range(ctx, r)
		if err != nil {
			return cmdutil.NameDeniedRead(err, r.Key, r.End)
		}
		res.Count -= hidden.Count
		res.KVs = cmdutil.WithoutReserved(res.KVs, prefix)
		if limit > 0 && int64(len(res.KVs)) > limit {
			res.KVs, res.More = res.KVs[:limit], true
		}
		return printRangeResult(&env.Printer, r, res, false)
	})
}

type jsonChild struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
	// Keys is the number of keys with this prefix. It is omitted if this entry of the listing is a
	// single key instead of a prefix.
	Keys int64 `json:"keys,omitempty"`
}

// listLevel lists the direct children of a prefix, like the entries of a directory.
func listLevel(ctx context.Context, env *cmdutil.Env, r kv.Range, prefix []byte) error {
	request := kv.ChildrenRequest{Prefix: prefix, Level: r.Level}
	if r.Limit > 0 {
		request.Limit = int(min(r.Limit, math.MaxInt-1)) + 1 // the group of the reserved keys can be one of the children
	}
	return env.WithState(ctx, &r.Revision, func(ctx context.Context, s *cmdutil.State) error {
		request.Revision = r.Revision
		res, err := s.Children(ctx, request)
		if err != nil {
			return cmdutil.NameDeniedRead(err, r.Key, r.End)
		}
		if len(res.Children) == 0 {
			env.NoteNoKeys(r.Key, r.End)
		}
		if !bytes.HasPrefix(prefix, []byte(kv.ReservedPrefix)) {
			res.Children = slices.DeleteFunc(res.Children, func(c kv.Child) bool { return string(c.Key) == kv.ReservedPrefix })
		}
		if r.Limit > 0 && int64(len(res.Children)) > r.Limit {
			res.Children, res.More = res.Children[:r.Limit], true
		}
		return printChildren(&env.Printer, res)
	})
}

func printChildren(printer *cmdutil.Printer, res kv.ChildrenResult) error {
	children := make([]jsonChild, len(res.Children))
	rows := make([][]string, len(res.Children))
	for i, c := range res.Children {
		children[i].Key, children[i].KeyBase64 = output.JSONText(c.Key)
		rows[i] = []string{output.Printable(c.Key), "-"}
		if c.Group {
			children[i].Keys = c.Count
			rows[i][1] = strconv.FormatInt(c.Count, 10)
		}
	}
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, map[string]any{"children": children, "more": res.More, "revision": int64(res.Revision)})
	case "jsonl":
		return output.PrintJSONLines(printer.Out, children)
	case "value":
		for _, c := range res.Children {
			if _, err := fmt.Fprintln(printer.Out, quote.OneLine(c.Key)); err != nil {
				return err
			}
		}
		return nil
	}
	if res.More {
		fmt.Fprintln(printer.Err, "the level has more names; increase --limit to print more")
	}
	return output.PrintTable(printer.Out, []string{"KEY", "KEYS"}, rows)
}

func printTree(ctx context.Context, env *cmdutil.Env, s kv.KV, prefix []byte, revision kv.Revision) error {
	r := cmdutil.NewPrefixReader(s, prefix, revision)
	r.KeysOnly = true
	var keys []string
	for {
		res, err := r.Next(ctx)
		if err != nil {
			return err
		}
		if len(res.KVs) == 0 {
			break
		}
		for i := range res.KVs {
			keys = append(keys, string(res.KVs[i].Key))
		}
	}
	if len(keys) == 0 {
		env.NoteNoKeys(prefix, kv.Prefix(prefix))
	}
	var b strings.Builder
	writeTree(&b, keys, len(prefix), "")
	_, err := io.WriteString(env.Out, b.String())
	return err
}

// writeTree writes sorted keys as a tree. start is the length of their common prefix.
func writeTree(b *strings.Builder, keys []string, start int, indent string) {
	for len(keys) > 0 {
		name := keys[0][start:]
		end := strings.IndexByte(name, '/')
		if end < 0 {
			if name == "" { // the key is equal to the name of the level
				name = `""`
			}
			fmt.Fprintf(b, "%s%s\n", indent, output.Printable([]byte(name)))
			keys = keys[1:]
			continue
		}
		group := keys[0][:start+end+1]
		n := 1
		for n < len(keys) && strings.HasPrefix(keys[n], group) {
			n++
		}
		fmt.Fprintf(b, "%s%s (%d)\n", indent, output.Printable([]byte(name[:end+1])), n)
		writeTree(b, keys[:n], len(group), indent+"  ")
		keys = keys[n:]
	}
}
