package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/kv"
)

const usageHelp = `Display how much memory the keys use on each member. Keys with a common start up to the
next / are one line. HISTORY is the memory of old values; 'concord cluster reads --history'
limits it. The sizes are approximate, and include the index.

The command reads all keys with this prefix, and their history.`

func newUsageCommand(g *globals) *cobra.Command {
	return g.clientCommand(&cobra.Command{
		Use: "du [PREFIX]", Short: "Display the memory use of keys and their history",
		Long: usageHelp, Args: cobra.MaximumNArgs(1),
		Example: "  concord du\n  concord du svc/ -o json",
	}, []string{"table", "json"}, func(ctx context.Context, args []string) error {
		prefix := strings.Join(args, "")
		if err := checkKey("prefix", prefix); err != nil {
			return err
		}
		return g.withStore(ctx, func(ctx context.Context, s kv.Store) error { return runUsage(ctx, g, s, prefix) })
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
}

// of returns the table entry in which key is counted. Each direct child of t.prefix has one entry.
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
	// Approximate memory overhead in bytes per key and per version; see internal/state/mvcc.
	keyOverhead, versionOverhead = 40, 40
	// historyProgress is the interval between progress notifications while a watch reads the
	// history.
	historyProgress = 100 * time.Millisecond
)

func keyMemory(k *kv.KeyValue) int64     { return keyOverhead + int64(len(k.Key)+7)&^7 }
func versionMemory(k *kv.KeyValue) int64 { return versionOverhead + int64(len(k.Value)+7)&^7 }

func runUsage(ctx context.Context, g *globals, s kv.Store, prefix string) error {
	table := usageTable{prefix: prefix, names: map[string]*usage{}}
	count := newProgress(g.std.err, "read", "keys and changes", 0)
	defer count.end()
	r := newReader(s, []byte(prefix), 0)
	r.all = true
	for {
		res, err := r.next(ctx)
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
	return g.printUsage(&table)
}

// addHistory adds the sizes of the old versions of keys to the table. It reads these versions from
// a watch that has the option PrevKV.
func (t *usageTable) addHistory(ctx context.Context, s kv.Store, r *prefixReader, count *progress) error {
	w := kv.WatchRequest{Key: r.start(), End: r.last, Start: 1, PrevKV: true, Progress: historyProgress}
	for {
		err := t.addChanges(ctx, s, w, r.revision, count)
		var compacted *kv.CompactedError
		if !errors.As(err, &compacted) || compacted.Compacted < w.Start {
			return err
		}
		w.Start = compacted.Compacted + 1
	}
}

func (t *usageTable) addChanges(ctx context.Context, s kv.Store, w kv.WatchRequest, last kv.Revision, count *progress) error {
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

func (g *globals) printUsage(t *usageTable) error {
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
		return []string{name, strconv.FormatInt(u.Keys, 10), formatBytes(u.Current), formatBytes(u.History)}
	}
	for i, name := range names {
		u := t.names[name]
		total.Keys, total.Current, total.History = total.Keys+u.Keys, total.Current+u.Current, total.History+u.History
		rows[i] = row(printable([]byte(name)), u)
		out[i].Key, out[i].KeyBase64 = jsonText([]byte(name))
		out[i].usage = *u
	}
	if g.output == "json" {
		return printJSON(g.std.out, map[string]any{"names": out, "total": total})
	}
	return printTable(g.std.out, []string{"KEY", "KEYS", "CURRENT", "HISTORY"}, append(rows, row("total", &total)))
}
