package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/config/keyschema"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

const dumpHelp = `Write keys to files. 'concord apply' can restore exactly the same keys and values from these
files. The names of the files, and the keys in the files, do not contain the prefix. The files
are not meant for other programs; for those, use 'concord run' or 'concord template'.

With DIR, each key is a file in this directory, which must be new or empty. Without DIR,
the command prints one file in the format of --output. If a format cannot store a key or
its value, the command reports the key and prints no file. The format jsonl is for 'concord
load': it can contain any number of keys, with their complete names.

Keys have no types, so all values are written as text. With --typed, YAML, JSON and TOML
contain true, false, numbers and JSON lists with their types, also if the original file had
them in quotes, unless the current schema of the keys requires text.
In the format properties, the levels of a name are separated by /, not by dots.`

// NewDumpCommand returns the command 'concord dump'.
func NewDumpCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var prefix string
	var typed bool
	var rev flagvalue.NonNegative
	cmd := &cobra.Command{
		Use: "dump [DIR]", Short: "Write keys to files that 'concord apply' can read",
		Long: dumpHelp, Args: cobra.MaximumNArgs(1),
		Example:     "  concord dump --prefix app/ config/\n  concord dump --prefix app/ -o yaml > app.yaml\n  concord dump -o jsonl > all.jsonl",
		Annotations: cmdutil.Properties(cmdutil.AnyMember, cmdutil.SingleValue("prefix")),
	}
	flags := cmd.Flags()
	flags.StringVar(&prefix, "prefix", "", "write only the keys that start with this prefix")
	flagvalue.OnEmpty(flags, flagvalue.Warn, "prefix")
	flags.BoolVar(&typed, "typed", false, "write booleans, numbers and lists with their types instead of as text")
	consistency := flags.String("consistency", "strong", "strong, leader or eventual; eventual also works without a quorum")
	env.AddStateFlags(flags, &rev)
	env.Command(cmd, []string{"yaml", "json", "toml", "env", "properties", "jsonl"}, func(ctx context.Context, args []string) error {
		if err := cmp.Or(cmdutil.CheckKey("value of --prefix", prefix), cmdutil.CheckNotEmpty("DIR", args)); err != nil {
			return err
		}
		if len(args) == 1 && args[0] == "-" {
			return usererr.Usage(errors.New("DIR cannot be standard output"), "To print the keys, omit DIR.")
		}
		if len(args) == 1 && flags.Changed("output") {
			return usererr.Usagef("DIR and --output cannot be combined")
		}
		if typed && (len(args) == 1 || !configfile.Format(env.Format).HasTypes()) {
			return usererr.Usagef("--typed requires the format yaml, json or toml, and no DIR")
		}
		defer spareMember()()
		revision := kv.Revision(rev)
		return env.WithState(ctx, &revision, func(ctx context.Context, s *cmdutil.State) error {
			r := cmdutil.NewPrefixReader(s, []byte(prefix), revision)
			var err error
			if r.Level, err = kv.ParseReadLevel(*consistency); err != nil {
				return err
			}
			if len(args) == 0 && env.Format == "jsonl" {
				err = dumpLines(ctx, std, r)
			} else {
				err = dumpEntries(ctx, &env.Printer, s, r, strings.Join(args, ""), typed)
			}
			if errors.Is(err, kv.ErrCompacted) && r.Revision != revision {
				return usererr.WithHint(err, "The dump is incomplete. Run the command again, and write to a file instead of a slow pipe.")
			}
			return err
		})
	})
	flags.Lookup("output").Usage += ". Not with DIR"
	return cmd
}

// spareMember prepares this process to share the memory limit of a small member. A file format
// needs several times the size of the values, because the command parses its own output to verify
// it. If memory runs out, Linux then kills this process first, unless it kills the whole group.
func spareMember() (restore func()) {
	if score, err := os.OpenFile("/proc/self/oom_score_adj", os.O_WRONLY, 0); err == nil { // only on Linux
		_, _ = score.WriteString("1000") // any process may raise its score
		_ = score.Close()
	}
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	before := debug.SetGCPercent(20) // collections are cheap, because values contain no pointers
	return func() { debug.SetGCPercent(before) }
}

// readAhead is the total number of bytes that 'concord dump' buffers before it prints. Without this
// buffer, a slow reader of the output could delay the dump until the cluster has compacted the
// revision that is being dumped.
const readAhead = 16 << 20

func dumpLines(ctx context.Context, std cmdutil.Streams, r *cmdutil.PrefixReader) error {
	var pages net.Buffers // one growing buffer would need several times its size
	var page bytes.Buffer
	buffered := 0
	for first := true; ; first = false {
		res, err := r.Next(ctx)
		if err != nil {
			return err
		}
		if first && len(res.KVs) == 0 {
			fmt.Fprintf(std.Err, "note: no keys start with %q\n", r.Prefix)
		}
		page.Reset()
		for i := range res.KVs {
			if err := output.PrintJSONLine(&page, output.ToJSONKeyValue(&res.KVs[i], res.Time, true)); err != nil {
				return err
			}
		}
		pages = append(pages, bytes.Clone(page.Bytes()))
		buffered += page.Len()
		if len(res.KVs) > 0 && buffered < readAhead {
			continue
		}
		if _, err := pages.WriteTo(std.Out); err != nil || len(res.KVs) == 0 {
			return err
		}
		buffered = 0
	}
}

// dumpEntries reads configuration keys from r. It writes them to the directory dir, or to standard
// output if dir is empty.
func dumpEntries(ctx context.Context, printer *cmdutil.Printer, s *cmdutil.State, r *cmdutil.PrefixReader, dir string, typed bool) error {
	var entries []configfile.Entry
	var omitted []string
	temporary := 0
	for {
		res, err := r.Next(ctx)
		if err != nil {
			return err
		}
		if len(res.KVs) == 0 {
			break
		}
		for i := range res.KVs {
			k := &res.KVs[i]
			// A key is adoptable if 'concord apply' can manage it after a dump into a directory.
			// This includes the empty keys ending in "/" with which Consul marks folders.
			adoptable := dir != "" && keyclass.Of(k) == "" && len(k.Key) > len(r.Prefix)
			if !adoptable && !keyclass.IsSetting(string(r.Prefix), k) {
				omitted = append(omitted, output.Printable(k.Key))
				continue
			}
			if len(k.Key) == len(r.Prefix) {
				return namelessError(k)
			}
			if k.Lease != 0 || k.Expires != 0 {
				temporary++
			}
			entries = append(entries, configfile.Entry{Key: string(k.Key[len(r.Prefix):]), Value: k.Value})
		}
	}
	if len(omitted) > 0 {
		fmt.Fprintf(printer.Err, "note: -o jsonl also contains locks, queues and empty folders; omitted: %s\n", someOf(omitted))
	}
	if len(entries) == 0 {
		return &kv.Error{Code: kv.NotFound, Message: "no keys start with " + output.Printable(r.Prefix), Err: kv.ErrKeyNotFound}
	}
	if temporary > 0 {
		fmt.Fprintf(printer.Err, "warning: the files do not contain the lease or TTL of %s\n", output.Count(temporary, "key"))
	}
	if typed {
		if err := markSchemaTypes(ctx, s.Schemas(), string(r.Prefix), entries); err != nil && !cannotAsk(err) {
			fmt.Fprintf(printer.Err, "warning: the types can differ from the schema, which cannot be read: %v\n", err)
		}
	}
	if dir == "" {
		return printFile(printer, entries, typed)
	}
	progress := output.NewProgress(printer.Err, "dump", "files", int64(len(entries)))
	err := keyfiles.WriteDirectory(ctx, dir, entries, progress)
	progress.End()
	switch {
	case errors.Is(err, context.Canceled):
		return usererr.WithHint(err, "The incomplete files were deleted.")
	case errors.Is(err, keyfiles.ErrInUse):
		return usererr.Usage(err, "Specify another directory.")
	case errors.Is(err, keyfiles.ErrNotEmpty):
		return usererr.Usage(err, "Specify a new directory, or delete the files in it.")
	case err != nil:
		return lossError(err)
	}
	fmt.Fprintf(printer.Err, "OK, %s in %s, revision %d\n", output.Count(len(entries), "file"), dir, r.Revision)
	if len(r.Prefix) == 0 { // in get and ls, the argument would be the key
		fmt.Fprintf(printer.Err, "note: the directory %s contains all keys; --prefix selects some of them\n", dir)
	}
	return nil
}

// markSchemaTypes marks the entries below prefix that their schema reads as text or as null.
func markSchemaTypes(ctx context.Context, schemas kv.SchemaAdmin, prefix string, entries []configfile.Entry) error {
	all, err := schemas.Schemas(ctx)
	if err != nil {
		return err
	}
	for _, listed := range all {
		keys, byName := map[string]keyschema.Key{}, map[string]*configfile.Entry{}
		for i, e := range entries {
			if name, covered := strings.CutPrefix(prefix+e.Key, listed.Prefix); covered {
				keys[name], byName[name] = keyschema.Key{Name: name, Value: e.Value}, &entries[i]
			}
		}
		if len(keys) == 0 {
			continue
		}
		stored, err := schemas.Schema(ctx, listed.Prefix)
		if err != nil {
			return err
		}
		s, err := compileSchema(stored)
		if err != nil {
			return err
		}
		for name, t := range s.rules.Types(keyschema.Document{Keys: keys}) { // the order has no effect
			byName[name].Text, byName[name].Null = t == keyschema.Text, t == keyschema.Null
		}
	}
	return nil
}

func printFile(printer *cmdutil.Printer, entries []configfile.Entry, typed bool) error {
	format := configfile.Format(printer.Format)
	var untyped []string
	if typed {
		entries, untyped = configfile.WithTypes(format, entries)
	}
	data, err := configfile.Encode(format, entries)
	if err != nil {
		return lossError(err)
	}
	if len(untyped) > 0 {
		fmt.Fprintf(printer.Err, "note: written as text, because a number or list would not keep the exact value: %s\n", someOf(untyped))
	}
	if !typed && format.HasTypes() && slices.ContainsFunc(entries, func(e configfile.Entry) bool { return configfile.LooksTyped(e.Value) }) {
		fmt.Fprintln(printer.Err, "note: all values are written as text; --typed writes booleans, numbers and lists with their types")
	}
	_, err = printer.Out.Write(data)
	return err
}

// namelessError reports that a key cannot be dumped to a file. The key equals --prefix, so its file
// name would be empty.
func namelessError(k *kv.KeyValue) error {
	return usererr.WithHint(fmt.Errorf("the key %s is equal to the prefix, so its file would have no name", output.Printable(k.Key)),
		"Use a shorter --prefix, or the format jsonl.")
}

func lossError(err error) error {
	if invalid := (*configfile.KeyError)(nil); errors.As(err, &invalid) {
		return usererr.WithHint(err, "Nothing was written. A directory (DIR), -o yaml or -o jsonl can store more keys.")
	}
	return err
}
