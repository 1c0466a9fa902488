package config

import (
	"context"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/internal/follow"
	"github.com/concord-kv/concord/kv"
)

// readError is a failed request, in contrast to keys that the program cannot use.
type readError struct{ error }

func (e *readError) Unwrap() error { return e.error }

// read returns the keys of all prefixes at one revision, those of a later prefix last. The Source of an entry
// is its complete key. A prefix can be empty, but not all of them.
func (r *runner) read(ctx context.Context) (entries []configfile.Entry, revision kv.Revision, _ error) {
	err := r.keys.Read(ctx, func(s *follow.Snapshot) error {
		r.emptyPrefixes = nil
		for _, prefix := range r.prefixes {
			keys, err := s.Prefix(ctx, prefix)
			if err != nil {
				return &readError{err}
			}
			if len(keys) == 0 {
				r.emptyPrefixes = append(r.emptyPrefixes, prefix)
			}
			own := map[string]bool{}
			var layer []configfile.Entry
			for _, k := range cmdutil.WithoutReserved(slices.Clone(keys), []byte(prefix)) {
				if name := string(k.Key[len(prefix):]); name != "" {
					own[name], layer = true, append(layer, configfile.Entry{Key: name, Value: k.Value, Source: string(k.Key)})
				}
			}
			entries = append(slices.DeleteFunc(entries, func(e configfile.Entry) bool { return own[e.Key] }), layer...)
		}
		revision = s.Revision()
		return nil
	})
	if err == nil && len(entries) == 0 {
		var names []string
		for _, prefix := range r.prefixes {
			names = append(names, cmdutil.Printable([]byte(prefix)))
		}
		err = &kv.Error{Code: kv.NotFound, Message: "no keys start with " + cmdutil.OneOf(names), Err: kv.ErrKeyNotFound}
	}
	return entries, revision, err
}

// prefixOf returns the prefix of an entry from [runner.read].
func prefixOf(e configfile.Entry) string { return strings.TrimSuffix(e.Source, e.Key) }
