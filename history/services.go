package history

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// instanceUndo contains the planned changes of the keys of one service instance. Each of them can be nil.
type instanceUndo struct{ instance, check, health *Change }

// skipUnchecked skips the keys of each service instance that the undo would leave without the health check that it needs.
// Such an instance would stay up after its server has stopped.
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
		// The leader deletes a health check whose key is older than the key of its service instance. If the undo creates the instance, the
		// check therefore remains only if the same transaction writes both keys.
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

// needsCheck reports whether a service instance must have a health check after the undo. The parameters are the changes of the three keys
// of the instance. If health is nil, the instance is treated as having no stored health state.
func needsCheck(instance, check Change, health *Change) bool {
	switch {
	case instance.New == nil:
		return false
	case isTemporary(instance.New):
		hadCheck := health != nil && servicekey.ParseHealth(valueOf(health.New)).Enabled().State != ""
		return instance.Old == nil && hadCheck
	}
	// A client that writes keys directly can create an instance that has no lease, no TTL and no health check. If the instance is already
	// like that, the undo does not need to add a check.
	hasNeither := instance.Old != nil && !isTemporary(instance.Old) && check.Old == nil
	return !hasNeither
}

// changeOf returns *planned, the change that the undo plans for key. If planned is nil, it reads the key and returns a [Change] with this
// state as both Old and New. A key that the caller may not read counts as missing.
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
