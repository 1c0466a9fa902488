package history

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// instanceUndo contains the planned changes for one service instance during an undo. An instance has three keys: its registration, its
// health check and its health state. A field is nil if its key does not change.
type instanceUndo struct{ instance, check, health *Change }

// skipUnchecked keeps the undo from leaving a service instance without a health check that it needs. Such an instance would never be
// marked as down. The undo therefore skips all keys of that instance.
func (p *Plan) skipUnchecked(ctx context.Context) error {
	undos := map[servicekey.Ref]instanceUndo{}
	for i := range p.Changes {
		kind, ref := servicekey.Parse(string(p.Changes[i].Key))
		u := undos[ref]
		switch kind {
		case servicekey.Instance:
			u.instance = &p.Changes[i]
		case servicekey.Check:
			u.check = &p.Changes[i]
		case servicekey.Health:
			u.health = &p.Changes[i]
		default:
			continue
		}
		undos[ref] = u
	}
	unchecked, atomic := map[servicekey.Ref]bool{}, p.Transactions() == 1
	for ref, u := range undos { // the order has no effect
		if u.instance == nil && u.check == nil {
			continue
		}
		instance, err := p.changeOf(ctx, u.instance, ref.InstanceKey())
		if err != nil {
			return err
		}
		check, err := p.changeOf(ctx, u.check, ref.CheckKey())
		if err != nil {
			return err
		}
		// The leader deletes a health check that is older than its service instance. So if the undo recreates an instance, the check
		// survives only if the undo writes both in one transaction.
		checkSurvives := instance.Old != nil || u.check != nil && atomic
		hasCheck := check.New != nil && checkSurvives
		unchecked[ref] = !hasCheck && needsCheck(instance, check, u.health)
	}
	p.Changes = slices.DeleteFunc(p.Changes, func(c Change) bool {
		_, ref := servicekey.Parse(string(c.Key))
		if unchecked[ref] {
			p.skip(c.Key, Unchecked)
		}
		return unchecked[ref]
	})
	return nil
}

// needsCheck reports whether a service instance must have a health check after the undo. The arguments say how the undo changes the
// instance's registration, its health check and its health state. The last argument may be nil.
func needsCheck(instance, check Change, health *Change) bool {
	switch {
	case instance.New == nil:
		return false
	case isTemporary(instance.New):
		hadCheck := health != nil && servicekey.ParseHealth(valueOf(health.New)).Enabled().State != ""
		return instance.Old == nil && hadCheck
	}
	// After the undo, nothing would remove this service instance when it fails: it would have no lease, TTL or health check. Allow this
	// only if the instance already lacks all three. That is possible if a client has written its keys directly.
	hasNeither := instance.Old != nil && !isTemporary(instance.Old) && check.Old == nil
	return !hasNeither
}

// changeOf returns the state of a key before and after the undo. It returns *planned if that pointer is not nil. Otherwise the undo
// leaves the key unchanged, so both Old and New hold the current state. A key that the caller may not read counts as missing.
func (p *Plan) changeOf(ctx context.Context, planned *Change, key []byte) (Change, error) {
	if planned != nil {
		return *planned, nil
	}
	found, err := kv.GetKeys(ctx, p.store, p.Request.Base, key)
	switch {
	case errors.Is(err, kv.ErrPermissionDenied):
		return Change{Key: key}, nil
	case err != nil:
		return Change{}, err
	}
	return Change{Key: key, Old: found.KVs[0], New: found.KVs[0]}, nil
}
