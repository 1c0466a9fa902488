package config

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/kv"
)

// variableName converts a key to the name of an environment variable, for example "db/port" to
// "DB_PORT". Only ASCII letters and digits are kept; every other character becomes _.
func variableName(key string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z':
			return r - 'a' + 'A'
		case 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
			return r
		}
		return '_'
	}, key)
}

// warnOfVariables prints a warning about keys that cannot become environment variables, and would
// thus keep 'concord run' from starting.
func warnOfVariables(w io.Writer, entries []configfile.Entry) {
	first := map[string]*configfile.Entry{}
	var conflicts []string
	for i, e := range entries {
		name := variableName(e.Key)
		if other := first[name]; other == nil {
			first[name] = &entries[i]
		} else if !bytes.Equal(other.Value, e.Value) {
			conflicts = append(conflicts, other.Key+" and "+e.Key)
		}
	}
	if len(conflicts) > 0 {
		fmt.Fprintf(w, "warning: keys with different values are the same environment variable, which 'concord run' refuses: %s; "+
			"to replace a value, write its name in the same way\n", someOf(conflicts))
	}
}

// maxCompared limits the number of stored keys whose names [similarKeys] reads.
const maxCompared = 10_000

// similarKeys finds stored keys that would get the same environment variable name as one of the
// entries. It skips keys that are part of the plan p. Errors are ignored, because the result is
// used only for a warning.
func similarKeys(ctx context.Context, s kv.KV, prefix string, entries []configfile.Entry, p *apply.Plan) (similar []configfile.Entry) {
	if prefix == "" || len(p.Changes) == 0 { // 'concord run' needs a prefix
		return nil
	}
	variables, planned := map[string]bool{}, map[string]bool{}
	for _, e := range entries {
		variables[variableName(e.Key)], planned[prefix+e.Key] = true, true
	}
	for _, c := range p.Changes {
		planned[c.Key] = true
	}
	listed, _ := s.Range(ctx, kv.Range{Key: []byte(prefix), End: kv.Prefix([]byte(prefix)), KeysOnly: true, NoCount: true, Limit: maxCompared})
	var keys []string
	for _, k := range listed.KVs {
		if key := string(k.Key); !planned[key] && variables[variableName(key[len(prefix):])] {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil
	}
	found, _ := kv.GetKeys(ctx, s, 0, keys...)
	for _, k := range found.KVs {
		if k != nil {
			similar = append(similar, configfile.Entry{Key: string(k.Key[len(prefix):]), Value: k.Value})
		}
	}
	return similar
}
