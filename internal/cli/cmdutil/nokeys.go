package cmdutil

import (
	"bytes"
	"context"
	"fmt"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// NoteNoKeys explains why a command has found nothing in the range from key to end, if the key
// looks like a pattern or like a prefix. Otherwise it prints nothing.
func (env *Env) NoteNoKeys(key, end []byte) {
	if note := env.noKeysNote(key, end); note != "" {
		fmt.Fprintln(env.Err, "note: "+note)
	}
}

// NoteIfNoKeys is like [Env.NoteNoKeys], for a command whose result does not show whether the range
// has keys. It reads the range only if there can be a note.
func (env *Env) NoteIfNoKeys(ctx context.Context, s kv.KV, key, end []byte) {
	if env.noKeysNote(key, end) == "" {
		return
	}
	res, err := s.Range(retry.Unpaced(ctx), kv.Range{Key: key, End: end, CountOnly: true, Level: kv.Eventual})
	if err == nil && res.Count == 0 { // the command itself reports errors
		env.NoteNoKeys(key, end)
	}
}

func (env *Env) noKeysNote(key, end []byte) string {
	single := len(end) == 0
	start, _, hasStar := bytes.Cut(key, []byte("*"))
	name := output.Printable(key)
	switch {
	case hasStar && single:
		return "there is no key " + name + ", and * is not a wildcard" + env.prefixAdvice(start)
	case hasStar && bytes.Equal(end, kv.Prefix(key)):
		return fmt.Sprintf("no keys start with %s, and * is not a wildcard; did you mean the prefix %q?", name, start)
	case single && bytes.HasSuffix(key, []byte("/")):
		return "there is no key " + name + ", and the keys below it are not selected" + env.prefixAdvice(key)
	}
	return ""
}

func (env *Env) prefixAdvice(prefix []byte) string {
	if env.command == nil || env.command.Flags().Lookup("prefix") == nil {
		return ""
	}
	return fmt.Sprintf("; did you mean --prefix %q?", prefix)
}
