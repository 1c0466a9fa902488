package readers

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// A refusal is a report that the member writes in place of those that it has refused. It names the
// same keys, and never accepts a revision. Each command that waits for the readers of these keys
// therefore fails at any member. Programs with the same keys share a refusal.
//
// A refusal names all keys that the caller may read if the member has not read the report, as at a
// rate limit, or if the exact keys do not fit. A request above 64 KiB leaves no refusal.

const (
	refusalName = "(refused reports)"
	// maxExactRefusals is the number of refusals per caller that name exactly the keys of a report.
	// Further ones become one refusal for all keys that the caller may read.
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
	if tooMany || tooLarge {
		return h.RecordUnreadReport(ctx, cause)
	}
	return h.storeRefusal(ctx, exact, cause)
}

func (h *Host) RecordUnreadReport(ctx context.Context, cause error) error {
	readable, err := h.readableScope(ctx)
	if err != nil || len(readable.Prefixes)+len(readable.Keys)+len(readable.Ranges) == 0 {
		return err
	}
	return h.storeRefusal(ctx, readable, cause)
}

func (h *Host) storeRefusal(ctx context.Context, s scope, cause error) error {
	own, cancel := asMember(ctx)
	defer cancel()
	refusal := storedReport{Ranges: s.Ranges}
	refusal.ConfigReader = kv.ConfigReader{
		ID: s.refusalID(), Caller: h.user(ctx), Name: refusalName, Instance: cause.Error(), Prefixes: s.Prefixes, Keys: s.Keys,
	}
	key := h.keyOf(ctx, refusal.ID)
	old, _, err := h.load(own, key, kv.Strong)
	if err != nil {
		return err
	}
	return h.store(own, key, old, encode(refusal))
}

// scope is what a program reads, or what a caller may read.
type scope struct {
	Prefixes, Keys []string
	Ranges         []keyRange `json:",omitempty"`
}

type keyRange struct {
	Key []byte `json:"key"`
	End []byte `json:"end"`
}

// storedReport is a report or a refusal. Only a refusal has ranges.
type storedReport struct {
	kv.ConfigReader
	Ranges []keyRange `json:"ranges,omitempty"`
}

// within returns the part of r that concerns the keys with a prefix. A range that contains some of
// these keys counts as the whole prefix.
func (r storedReport) within(prefix string) kv.ConfigReader {
	r.Keys = slices.DeleteFunc(r.Keys, func(key string) bool { return !strings.HasPrefix(key, prefix) })
	r.Prefixes = slices.DeleteFunc(r.Prefixes, func(p string) bool { return !strings.HasPrefix(p, prefix) && !strings.HasPrefix(prefix, p) })
	if slices.ContainsFunc(r.Ranges, func(k keyRange) bool { return kv.OverlapsPrefix(k.Key, k.End, prefix) }) {
		r.Prefixes = append(r.Prefixes, prefix)
	}
	return r.ConfigReader
}

func (s scope) encode() []byte {
	text, _ := json.Marshal(s) // cannot fail for this type
	return text
}

func (s scope) refusalID() string {
	sum := sha256.Sum256(s.encode())
	return wiring.RefusalID + hex.EncodeToString(sum[:16])
}

// readableScope returns the keys that the caller may read. More would let the caller block the
// changes of other teams.
func (h *Host) readableScope(ctx context.Context) (s scope, _ error) {
	subject := h.Machine.Subject(h.Caller(ctx))
	roles, permissions, err := subject.Permissions()
	if slices.Contains(roles, kv.RootName) {
		return scope{Prefixes: []string{""}}, nil
	}
	for _, p := range permissions {
		isPrefix := utf8.Valid(p.Key) && bytes.Equal(p.End, kv.Prefix(p.Key)) // JSON can store only UTF-8 as text
		switch {
		case p.Access == kv.WriteAccess:
		case len(p.End) == 0:
			s.Keys = append(s.Keys, string(p.Key))
		case kv.FromKey(p.End) && string(p.Key) <= "\x00":
			s.Prefixes = append(s.Prefixes, "")
		case isPrefix:
			s.Prefixes = append(s.Prefixes, string(p.Key))
		default:
			s.Ranges = append(s.Ranges, keyRange{Key: p.Key, End: p.End})
		}
	}
	return s, err
}
