package access

import (
	"context"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// preview returns the tables that a change by the given caller would produce.
type preview func(t *auth.Tables, by *auth.Subject) (*auth.Tables, error)

// keepingRoot calls propose, unless the change would end the last of the
// [auth.Tables.UsableRoots]; then it returns [kv.ErrLastRoot]. The program that embeds the member
// needs no credential, and is not restricted.
func (a *Access) keepingRoot(ctx context.Context, change preview, propose func() (kv.Header, error)) (kv.Header, error) {
	if kv.CallerOf(ctx) == nil {
		return propose()
	}
	if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return kv.Header{}, err
	}
	ends, _ := a.endsRoot(ctx, change)
	if !ends {
		return propose()
	}
	// Of two concurrent changes, each could otherwise rely on the credential that the other ends.
	select {
	case a.endingRoot <- struct{}{}:
		defer func() { <-a.endingRoot }()
	case <-ctx.Done():
		return kv.Header{}, ctx.Err()
	}
	ends, remaining := a.endsRoot(ctx, change)
	if ends && remaining == 0 {
		return kv.Header{}, kv.ErrLastRoot
	}
	return propose()
}

// endsRoot reports whether a change ends a usable root credential, and how many then remain. A
// change that the state machine will reject ends none.
func (a *Access) endsRoot(ctx context.Context, change preview) (ends bool, remaining int) {
	tables := a.host.Machine.AuthTables()
	caller := a.host.Machine.Subject(a.Caller(ctx))
	if !tables.Enabled() || !caller.IsRoot() {
		return false, 0
	}
	next, err := change(tables, &caller)
	if err != nil {
		return false, 0
	}
	remaining = next.UsableRoots(&caller)
	return remaining < tables.UsableRoots(&caller), remaining
}
