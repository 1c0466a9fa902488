package config

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// read returns the current configuration in the cluster.
func (r *runner) read(ctx context.Context) (entries []configfile.Entry, snapshot *keymirror.Snapshot, err error) {
	if r.files != "" {
		r.dir.BeforeRead()
	}
	err = r.keys.Read(ctx, func(s *keymirror.Snapshot) (err error) {
		snapshot = s
		entries, err = r.entriesOf(ctx, s)
		return err
	})
	return entries, snapshot, err
}

// entriesOf reads and merges the configuration entries under each --prefix. It returns an error if
// there are none.
func (r *runner) entriesOf(ctx context.Context, s *keymirror.Snapshot) ([]configfile.Entry, error) {
	var all []configfile.Layer
	stored := map[string]kv.KeyValue{}
	r.emptyPrefixes, r.nameless = nil, nil
	for _, prefix := range r.prefixes {
		keys, err := s.Prefix(ctx, prefix)
		if err != nil && kv.CodeOf(err) == kv.PermissionDenied {
			err = fmt.Errorf("read the prefix %s: %w", output.Printable([]byte(prefix)), err)
		}
		if err != nil {
			return nil, err
		}
		layer := configfile.Layer{Name: prefix, Directory: true}
		for _, k := range keys {
			switch name := string(k.Key[len(prefix):]); {
			case !keyclass.IsSetting(prefix, &k):
			case name == "":
				r.nameless = append(r.nameless, prefix)
			default:
				stored[string(k.Key)] = k
				layer.Entries = append(layer.Entries, configfile.Entry{Key: name, Value: k.Value, Source: string(k.Key)})
			}
		}
		all = append(all, layer)
		if len(layer.Entries) == 0 && !slices.Contains(r.nameless, prefix) {
			r.emptyPrefixes = append(r.emptyPrefixes, prefix)
		}
	}
	r.cluster = s.ClusterID()
	entries, err := r.merge(all)
	r.overridden = r.findOverridden(all, entries, stored)
	if err == nil && len(entries) == 0 {
		var names []string
		for _, prefix := range r.prefixes {
			names = append(names, output.Printable([]byte(prefix)))
		}
		message := "no keys start with " + output.OneOf(names)
		if len(r.nameless) > 0 {
			message = namelessText(r.nameless[0])
		}
		err = &kv.Error{Code: kv.NotFound, Message: message, Err: kv.ErrKeyNotFound}
	}
	return entries, err
}

// findOverridden returns the keys whose values the child process does not receive, because a later
// --prefix overrides them. The argument "stored" maps each Entry.Source to its key in the store.
func (r *runner) findOverridden(all []configfile.Layer, merged []configfile.Entry, stored map[string]kv.KeyValue) (keys []kv.KeyValue) {
	received := r.received(merged)
	for _, layer := range all {
		for _, e := range layer.Entries {
			value, exists := received[r.nameOf(e)]
			if !exists || value != string(e.Value) {
				keys = append(keys, stored[e.Source])
			}
		}
	}
	return keys
}

func namelessText(key string) string {
	return fmt.Sprintf("the key %s has no name after the prefix, and is not used; to use it, specify a shorter --prefix",
		output.Printable([]byte(key)))
}

// merge combines the configuration entries from all --prefix flags. If two entries conflict, the
// later prefix wins.
func (r *runner) merge(all []configfile.Layer) (entries []configfile.Entry, err error) {
	if r.files != "" {
		// With --files, each key becomes a file. Merge therefore treats keys such as "tls" and
		// "tls/cert" as a conflict: "tls" cannot be both a file and a directory.
		entries, _, err = configfile.Merge(all...)
		return entries, err
	}
	for _, layer := range all {
		own := map[string]bool{}
		for _, e := range layer.Entries {
			own[e.Key] = true
		}
		entries = append(slices.DeleteFunc(entries, func(e configfile.Entry) bool { return own[e.Key] }), layer.Entries...)
	}
	return entries, nil
}

// prefixOf returns the key prefix under which [runner.read] has found the entry e.
func prefixOf(e configfile.Entry) string { return strings.TrimSuffix(e.Source, e.Key) }
