package journal

import (
	"context"
	"net/netip"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Viewer describes the caller of a query.
type Viewer struct {
	// Author identifies who sent the query. It is needed to select only that caller's changes; see
	// [kv.HistoryQuery.Own].
	Author kv.Author
	// Created is when the caller's access token was created, or 0. Changes before this time are not
	// attributed to the caller.
	//
	// The query cannot look this time up, because the recorded history may not reach back that far.
	Created kv.Time
	// MayRead reports whether the caller may read a key. It is nil if the caller may read all
	// selected keys.
	MayRead func(key []byte) bool
	// Scope says which key prefixes the caller can read, so that a query need not warn about
	// missing history of other keys. A query with a key range uses that range instead.
	Scope Scope
	// Addresses is true if the caller may see the network addresses of the clients that made the
	// changes.
	Addresses bool
}

// names reports whether a change was made by the user, token or address that a history query
// searches for; see [kv.HistoryQuery.Author].
func (v *Viewer) names(name string, a *kv.Author) bool {
	addr, err := netip.ParseAddr(name)
	isPermittedAddress := err == nil && v.Addresses
	switch {
	case isPermittedAddress && addr.Unmap().WithZone("") == a.Address:
		return true
	case a.User == name, a.User == kv.TokenUser(kv.TokenID{}, name):
		return true
	case a.Name == name, strings.HasPrefix(a.Name, name+"@"):
		return true
	case trust.Selects(name, a.User):
		return true
	case name == kv.InterfaceCluster, name == kv.InterfaceEmbedded:
		return a.Interface == name
	}
	return false
}

// is reports whether a change was made by the client that runs the history query; see
// [kv.HistoryQuery.Own].
func (v *Viewer) is(a *kv.Author) bool {
	own := &v.Author
	sameIdentity := a.User == own.User && a.Name == own.Name
	if !sameIdentity || a.Interface == kv.InterfaceCluster {
		return false
	}
	anonymous := a.User == "" && a.Name == ""
	if anonymous { // only the address distinguishes such callers
		return a.Address == own.Address.Unmap().WithZone("")
	}
	return true
}

// predecessor finds where in the journal a user with the caller's name was deleted, or a token with
// that name was created. Earlier changes under this name may be someone else's. It returns zero if
// there is no such record.
func (s *snapshot) predecessor(ctx context.Context, v *Viewer) (machine.Mark, error) {
	scan := s.scan(ctx, machine.Admin, newFilter(nil, nil))
	defer scan.close()
	for {
		if err := scan.next(); err != nil || scan.record == nil {
			return machine.Mark{}, err
		}
		a := machine.DecodeAdmin(scan.record.Admin)
		userDeleted := a.Action == "user delete" && trust.UserName(a.Target) == v.Author.User
		tokenCreated := a.Action == "token create" && kv.TokenUser(kv.TokenID{}, a.Target) == v.Author.User
		if userDeleted || tokenCreated {
			return scan.record.Mark, nil
		}
	}
}

// beforeCaller reports whether the record r was written before the user or access token that runs
// the query was created.
func (q *query) beforeCaller(r *record) bool {
	return r.Mark.Time < q.viewer.Created || cursorOf(r).compare(cursor{revision: q.nameFreed.Revision, admin: q.nameFreed.Seq}) <= 0
}
