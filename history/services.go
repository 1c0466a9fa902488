package history

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// instanceUndo contains the planned changes for one service instance during an undo. An instance
// has three keys: its registration, its health check and its health state. A field is nil if its
// key does not change.
type instanceUndo struct{ instance, check, health *Change }

// skipUnchecked removes a service instance's changes from the plan if they would leave the instance
// without a required health check. Nothing would ever mark such an instance as down.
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
		// A health check survives if its service instance already exists, or if both are written in
		// one transaction. Otherwise it can be lost: when an instance is recreated, the leader
		// deletes any older check for it.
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

// needsCheck reports whether a service instance must have a health check once the given changes are
// applied. The last argument is nil if the instance's health state does not change.
func needsCheck(instance, check Change, health *Change) bool {
	switch {
	case instance.New == nil:
		return false
	case isTemporary(instance.New):
		hadCheck := health != nil && servicekey.ParseHealth(valueOf(health.New)).Enabled().State != ""
		return instance.Old == nil && hadCheck
	}
	// The service instance will never expire, so it normally needs a health check. Find out whether
	// it already exists with neither an expiry nor a check.
	hasNeither := instance.Old != nil && !isTemporary(instance.Old) && check.Old == nil
	// Require a health check, unless the service instance already exists with neither a check nor
	// an expiry.
	return !hasNeither
}

// changeOf returns the state of a key before and after the plan is applied. Pass the planned
// change, or nil if the plan does not touch the key.
func (p *Plan) changeOf(ctx context.Context, planned *Change, key []byte) (Change, error) {
	if planned != nil {
		return *planned, nil
	}
	found, err := kv.GetKeys(ctx, p.store, p.Request.Base, key)
	switch {
	// Treat a key that the caller may not read as missing.
	case errors.Is(err, kv.ErrPermissionDenied):
		return Change{Key: key}, nil
	case err != nil:
		return Change{}, err
	}
	return Change{Key: key, Old: found.KVs[0], New: found.KVs[0]}, nil
}
