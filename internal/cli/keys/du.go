package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

const usageHelp = `Display how much memory the keys use on each member. Keys with a common start up to the
next / are one line. OLD is the memory of old values; 'concord cluster retention --time'
limits it. The sizes are approximate, and include the index. A second table shows the quotas
of these keys, which count only the length of the current keys and values.

The command reads all keys with this prefix, and their old revisions.`

// NewDiskUsageCommand returns the command 'concord du'.
func NewDiskUsageCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "du [PREFIX]", Short: "Display the memory use of keys and their old revisions",
		Long: usageHelp, Args: cobra.MaximumNArgs(1),
		Example: "  concord du\n  concord du svc/ -o json",
	}, []string{"table", "json"}, func(ctx context.Context, args []string) error {
		prefix := strings.Join(args, "")
		if err := cmdutil.CheckKey("prefix", prefix); err != nil {
			return err
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			env.NoteIfNoKeys(ctx, s, []byte(prefix), kv.Prefix([]byte(prefix)))
			return runUsage(ctx, &env.Printer, s, prefix)
		})
	})
}

// usage is the number of keys with one prefix, and their memory use in bytes.
type usage struct {
	Keys    int64 `json:"keys"`
	Current int64 `json:"current_bytes"`
	History int64 `json:"history_bytes"`
}

// usageTable contains the memory use of each direct child of a prefix.
type usageTable struct {
	prefix string
	names  map[string]*usage
	quotas []kv.Quota
}

// of returns the usage counters for the direct child of t.prefix that contains the key. For the
// prefix "a/", the key "a/b/c" is counted under "a/b/".
func (t *usageTable) of(key []byte) *usage {
	name := string(key)
	if i := strings.IndexByte(name[len(t.prefix):], '/'); i >= 0 {
		name = name[:len(t.prefix)+i+1]
	}
	if t.names[name] == nil {
		t.names[name] = &usage{}
	}
	return t.names[name]
}

const (
	// keyOverhead and versionOverhead estimate the store's memory overhead in bytes, for each key
	// and for each stored version of its value; see internal/state/mvcc.
	keyOverhead, versionOverhead = 40, 40
	// historyProgress is the interval between progress notifications while a watch reads the
	// history.
	historyProgress = 100 * time.Millisecond
)

func keyMemory(k *kv.KeyValue) int64     { return keyOverhead + int64(len(k.Key)+7)&^7 }
func versionMemory(k *kv.KeyValue) int64 { return versionOverhead + int64(len(k.Value)+7)&^7 }

func runUsage(ctx context.Context, printer *cmdutil.Printer, s kv.Store, prefix string) error {
	table := usageTable{prefix: prefix, names: map[string]*usage{}}
	count := output.NewProgress(printer.Err, "read", "keys and changes", 0)
	defer count.End()
	r := cmdutil.NewPrefixReader(s, []byte(prefix), 0)
	r.All = true
	for {
		res, err := r.Next(ctx)
		if err != nil {
			return err
		}
		if len(res.KVs) == 0 {
			break
		}
		_, _ = count.Write(make([]byte, len(res.KVs)))
		for i := range res.KVs {
			k := &res.KVs[i]
			u := table.of(k.Key)
			u.Keys++
			u.Current += keyMemory(k) + versionMemory(k)
		}
	}
	if err := table.addHistory(ctx, s, r, count); err != nil {
		return err
	}
	if admin, ok := s.(kv.QuotaAdmin); ok {
		all, _ := admin.Quotas(ctx) // etcd returns an error
		keys := pager.Prefix(prefix)
		table.quotas = slices.DeleteFunc(all, func(q kv.Quota) bool { return !kv.OverlapsPrefix(keys.Key, keys.End, q.Prefix) })
	}
	return printUsage(printer, &table)
}

// addHistory adds the sizes of the old versions of keys to the table. It reads these versions from
// a watch that has the option PrevKV.
func (t *usageTable) addHistory(ctx context.Context, s kv.Store, r *cmdutil.PrefixReader, count *output.Progress) error {
	keys := pager.Prefix(r.Prefix)
	w := kv.WatchRequest{Key: keys.Key, End: keys.End, Start: 1, PrevKV: true, Progress: historyProgress}
	for {
		err := t.addChanges(ctx, s, w, r.Revision, count)
		var compacted *kv.CompactedError
		if !errors.As(err, &compacted) || compacted.Compacted < w.Start {
			return err
		}
		w.Start = compacted.Compacted + 1
	}
}

func (t *usageTable) addChanges(ctx context.Context, s kv.Store, w kv.WatchRequest, last kv.Revision, count *output.Progress) error {
	if w.Start > last {
		return nil
	}
	for batch, err := range s.Watch(ctx, w) {
		if err != nil {
			return err
		}
		if batch.Revision > last || len(batch.Events) == 0 && batch.Revision == last {
			return nil
		}
		_, _ = count.Write(make([]byte, len(batch.Events)))
		for i := range batch.Events {
			ev := &batch.Events[i]
			if ev.Prev != nil {
				t.of(ev.KV.Key).History += versionMemory(ev.Prev)
			}
			if ev.Type == kv.DeleteEvent {
				t.of(ev.KV.Key).History += versionOverhead
			}
		}
		if batch.Revision == last {
			return nil
		}
	}
	return ctx.Err()
}

func printUsage(printer *cmdutil.Printer, t *usageTable) error {
	names := slices.SortedFunc(maps.Keys(t.names), func(a, b string) int {
		x, y := t.names[a], t.names[b]
		return cmp.Or(cmp.Compare(y.Current+y.History, x.Current+x.History), cmp.Compare(a, b))
	})
	type jsonUsage struct {
		Key       *string `json:"key,omitempty"`
		KeyBase64 string  `json:"key_base64,omitempty"`
		usage
	}
	out := make([]jsonUsage, len(names))
	rows := make([][]string, len(names), len(names)+1)
	var total usage
	row := func(name string, u *usage) []string {
		return []string{name, strconv.FormatInt(u.Keys, 10), output.FormatBytes(u.Current), output.FormatBytes(u.History)}
	}
	for i, name := range names {
		u := t.names[name]
		total.Keys, total.Current, total.History = total.Keys+u.Keys, total.Current+u.Current, total.History+u.History
		rows[i] = row(output.Printable([]byte(name)), u)
		out[i].Key, out[i].KeyBase64 = output.JSONText([]byte(name))
		out[i].usage = *u
	}
	if printer.Format == "json" {
		return output.PrintJSON(printer.Out, map[string]any{"names": out, "total": total, "quotas": wire.FromQuotas(t.quotas).Quotas})
	}
	err := output.PrintTable(printer.Out, []string{"KEY", "KEYS", "CURRENT", "OLD"}, append(rows, row("total", &total)))
	if err != nil || len(t.quotas) == 0 {
		return err
	}
	fmt.Fprintln(printer.Out)
	return printQuotas(printer.Out, t.quotas)
}
