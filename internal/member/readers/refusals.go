package readers

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"sort"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// A refusal is a report that the member writes in place of those that it has refused. It names the
// same keys, and never accepts a revision. Each command that waits for the readers of these keys
// therefore fails, at any member and in any release. Programs with the same keys share a refusal.

const (
	refusalName = "(refused reports)"
	// maxExactRefusals is the number of refusals per caller that name exactly the keys of a report.
	// Further ones name all that a permission covers, so the permissions limit their number.
	maxExactRefusals = 64
)

// recordRefusal stores or renews a refusal for the report r. ctx has the caller of the report.
func (h *Host) recordRefusal(ctx context.Context, r *kv.ConfigReader, cause error) error {
	own, cancel := asMember(ctx)
	defer cancel()
	folder := h.keyOf(ctx, wiring.RefusalID)
	stored, err := h.Store.Range(own, kv.Range{Key: folder, End: kv.Prefix(folder), KeysOnly: true, Level: kv.Eventual})
	if err != nil {
		return err
	}
	exact := scope{Prefixes: r.Prefixes, Keys: r.Keys}
	exactKey := string(h.keyOf(ctx, exact.refusalID()))
	exists := slices.ContainsFunc(stored.KVs, func(k kv.KeyValue) bool { return string(k.Key) == exactKey })
	tooMany := !exists && len(stored.KVs) >= maxExactRefusals
	tooLarge := len(exact.encode()) > maxReportBytes // refusals do not count towards maxCallerBytes
	scopes := []scope{exact}
	if tooMany || tooLarge {
		scopes = h.widen(ctx, exact)
	}
	for _, s := range scopes {
		refusal := kv.ConfigReader{
			ID: s.refusalID(), Caller: r.Caller, Name: refusalName, Instance: cause.Error(), Prefixes: s.Prefixes, Keys: s.Keys,
		}
		key := h.keyOf(ctx, refusal.ID)
		old, _, err := h.load(own, key)
		if err != nil {
			return err
		}
		if err := h.store(own, key, old, encode(&refusal)); err != nil {
			return err
		}
	}
	return nil
}

// scope is what a program reads.
type scope struct{ Prefixes, Keys []string }

func (s scope) encode() []byte {
	text, _ := json.Marshal(s) // cannot fail for this type
	return text
}

func (s scope) refusalID() string {
	sum := sha256.Sum256(s.encode())
	return wiring.RefusalID + hex.EncodeToString(sum[:16])
}

// widen returns scopes that cover s, with the shortest prefixes that the caller may read. Shorter
// ones would let a caller block the changes of other teams.
func (h *Host) widen(ctx context.Context, s scope) (wide []scope) {
	seen := map[string]bool{}
	for _, name := range slices.Concat(s.Prefixes, s.Keys) {
		covering := scope{Keys: []string{name}}
		length := sort.Search(len(name)+1, func(n int) bool { return h.authorize(ctx, []string{name[:n]}, nil) == nil })
		for length < len(name) && !utf8.RuneStart(name[length]) { // JSON cannot store half of a character
			length++
		}
		if length <= len(name) {
			covering = scope{Prefixes: []string{name[:length]}}
		}
		id := covering.refusalID()
		if !seen[id] {
			seen[id] = true
			wide = append(wide, covering)
		}
	}
	return wide
}
