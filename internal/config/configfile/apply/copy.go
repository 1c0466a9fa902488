package apply

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// expiryTolerance is the difference up to which two keys expire at the same time. A copy that was
// written with a remaining TTL, as by the web console, is not exact.
const expiryTolerance = 2 * time.Second

// CopyRequest describes a copy or a move of keys within one store.
type CopyRequest struct {
	// Source and Target are two keys, or two prefixes that do not overlap.
	Source, Target string
	Prefix         bool
	// Move deletes the keys of the source that the target has afterwards.
	Move bool
	// Delete deletes the keys of the target that the source does not have.
	Delete bool
}

// Skip is a key that a copy leaves alone, because running programs use it.
type Skip struct {
	Key string
	// Class is empty for an ordinary key with a lease.
	Class kv.KeyClass
}

// NewCopy compares the source of a copy with its target. The plan writes no record of a
// configuration. The error wraps [kv.ErrKeyNotFound] if the source has no keys.
func NewCopy(ctx context.Context, s kv.KV, r CopyRequest) (*Plan, error) {
	p := &Plan{NoRecord: true, record: &record{}, versions: map[string]kv.Revision{}}
	sources, err := p.readSide(ctx, s, r.Source, r.Prefix)
	if err != nil {
		return nil, err
	}
	if len(sources) == 0 {
		return nil, fmt.Errorf("%w: %q", kv.ErrKeyNotFound, r.Source)
	}
	targets, err := p.readSide(ctx, s, r.Target, r.Prefix)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		p.copyKey(sources[name], r.Target+name, targets[name], r.Move)
	}
	for _, name := range slices.Sorted(maps.Keys(targets)) {
		if sources[name] == nil {
			p.handleExtra(targets[name], r.Source+name, r.Delete)
		}
	}
	slices.SortFunc(p.Changes, func(a, b Change) int { return cmp.Compare(a.Key, b.Key) })
	return p, nil
}

// readSide returns the keys of the source or the target by the rest of their names. Both sides are
// read at the revision of the first request.
func (p *Plan) readSide(ctx context.Context, s kv.KV, start string, prefix bool) (map[string]*kv.KeyValue, error) {
	read := kv.Range{Key: []byte(start)}
	if prefix {
		read = pager.Prefix(start)
	}
	read.Revision = p.revision
	keys := map[string]*kv.KeyValue{}
	sent := time.Now()
	for page, err := range pager.Pages(ctx, s, read) {
		if err != nil {
			return nil, fmt.Errorf("read %q: %w", start, err)
		}
		if p.revision == 0 {
			p.revision = page.Revision
			p.clock = clusterclock.Reading{Cluster: page.Time, Local: sent}
		}
		for i := range page.KVs {
			keys[strings.TrimPrefix(string(page.KVs[i].Key), start)] = &page.KVs[i]
		}
	}
	if prefix {
		// No condition for a single key detects a new key.
		p.related = append(p.related, kv.Compare{
			Key: read.Key, End: read.End, Target: kv.CompareMod, Relation: kv.Less, Number: int64(p.revision) + 1,
		})
	}
	return keys, nil
}

// skips reports whether k belongs to a running program, and then adds it to the skipped keys.
func (p *Plan) skips(k *kv.KeyValue) bool {
	if k == nil {
		return false
	}
	class := keyclass.Of(k)
	if class == "" && k.Lease == 0 {
		return false
	}
	p.Skipped = append(p.Skipped, Skip{Key: string(k.Key), Class: class})
	return true
}

// copyKey plans the copy of source to the given key. target is nil if that key does not exist.
func (p *Plan) copyKey(source *kv.KeyValue, key string, target *kv.KeyValue, move bool) {
	result := &kv.KeyValue{Key: []byte(key), Expires: source.Expires}
	if p.skips(source) || p.skips(target) || p.skips(result) {
		return
	}
	differs := target == nil || !bytes.Equal(source.Value, target.Value) || !sameExpiry(source.Expires, target.Expires)
	p.require(string(source.Key), source, differs || move)
	p.require(key, target, differs || move)
	if differs {
		change := Change{Key: key, Counterpart: string(source.Key), New: append([]byte{}, source.Value...)}
		put := kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: source.Value}
		p.clock.SetExpiry(&put, source.Expires)
		change.TTL = put.TTL
		if target != nil {
			change.Old = append([]byte{}, target.Value...)
			change.Temporary = target.Expires != 0 && source.Expires == 0
		}
		p.Changes = append(p.Changes, change)
		p.ops = append(p.ops, put)
	} else {
		p.Unchanged++
	}
	if move {
		p.deleteKey(source, key)
	}
}

// handleExtra plans a key of the target whose counterpart in the source does not exist.
func (p *Plan) handleExtra(target *kv.KeyValue, counterpart string, deletes bool) {
	if p.skips(target) {
		return
	}
	p.require(string(target.Key), target, deletes)
	if !deletes {
		p.Extra = append(p.Extra, string(target.Key))
		return
	}
	p.require(counterpart, nil, true)
	p.deleteKey(target, counterpart)
}

func (p *Plan) deleteKey(k *kv.KeyValue, counterpart string) {
	p.Changes = append(p.Changes, Change{Key: string(k.Key), Counterpart: counterpart, Old: append([]byte{}, k.Value...)})
	p.ops = append(p.ops, kv.Op{Kind: kv.OpDelete, Key: k.Key})
}

// require makes the commit fail unless the key still has the state k, which can be nil. A condition
// that is not essential for a write is dropped if the transaction has no room for it.
func (p *Plan) require(key string, k *kv.KeyValue, essential bool) {
	revision := applyrecord.VersionOf(k).Changed
	p.versions[key] = revision
	if essential {
		p.compare = append(p.compare, unchanged(key, revision))
	} else {
		p.read = append(p.read, unchanged(key, revision))
	}
}

func sameExpiry(a, b kv.Time) bool {
	if a == 0 || b == 0 {
		return a == b
	}
	return a.Sub(b).Abs() <= expiryTolerance
}

// SidesChanged compares p with a later plan for the same [CopyRequest]. It returns an error that
// wraps [ErrConflict] if a key of either side differs, unless both plans skip this key.
func (p *Plan) SidesChanged(later *Plan) error {
	all := maps.Clone(p.versions)
	maps.Copy(all, later.versions)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		before, wasCompared := p.versions[key]
		now, isCompared := later.versions[key]
		if before != now || wasCompared != isCompared {
			return fmt.Errorf("%s: %w", key, ErrConflict)
		}
	}
	return nil
}
