package migrate

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// serviceKind is [servicekey.Parse] without an allocation for the keys of users.
func serviceKind(key []byte) (servicekey.Kind, servicekey.Ref) {
	if !bytes.HasPrefix(key, []byte(servicekey.Root)) {
		return servicekey.Other, servicekey.Ref{}
	}
	return servicekey.Parse(string(key))
}

// isWorkingState reports whether a key describes the work of one cluster, and not the user's data.
// The target writes and deletes such keys itself, so a Copier neither copies nor compares them.
func isWorkingState(key []byte) bool {
	switch kind, _ := serviceKind(key); kind {
	case servicekey.Checker, servicekey.Vote, servicekey.Health, servicekey.Retained, servicekey.Crash:
		return true
	}
	return string(key) == fillerKey || bytes.HasPrefix(key, []byte(wiring.ReadersPrefix))
}

// memberLeases returns the leases with which the members of the source run health checks.
func memberLeases(ctx context.Context, from Source) (map[kv.LeaseID]bool, error) {
	ids := map[kv.LeaseID]bool{}
	for page, err := range pager.Pages(ctx, pager.ReaderFunc(from.Page), pager.Prefix(servicekey.Checkers)) {
		if err != nil {
			return nil, err
		}
		for i := range page.KVs {
			ids[page.KVs[i].Lease] = true
		}
	}
	return ids, nil
}

func isCheck(key []byte) bool {
	kind, _ := serviceKind(key)
	return kind == servicekey.Check
}

// dependsOnOthers reports whether the source key s must be written after all other keys. The target
// deletes a health check that is older than its instance, and a new schema can reject a part of a
// valid prefix. A changed schema does not wait, because the old one can reject the new values.
func dependsOnOthers(s, t *kv.KeyValue) bool {
	isNewSchema := t == nil && schemakey.Is(s.Key)
	return isNewSchema || isCheck(s.Key)
}

// dependentKey is a source key that waits for writeDependent.
type dependentKey struct {
	source  kv.KeyValue
	lease   kv.LeaseID // in the target
	current bool       // the target has a correct copy
}

// writePostponed writes all pending writes, and the keys that copyKey has postponed.
func (c *Copier) writePostponed(ctx context.Context) error {
	if err := c.writeLeased(ctx); err != nil {
		return err
	}
	return c.writeDependent(ctx)
}

func (c *Copier) writeDependent(ctx context.Context) error {
	keys := c.dependent
	c.dependent = nil
	defer clear(c.writtenInstances)
	for _, k := range keys {
		_, instance := serviceKind(k.source.Key)
		if k.current && !c.writtenInstances[instance] {
			c.sum.Unchanged++
			continue
		}
		if err := c.write(ctx, &k.source, k.lease); err != nil {
			return err
		}
	}
	return c.flush(ctx)
}
