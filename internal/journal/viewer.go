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
	// Author identifies the caller, for [kv.HistoryQuery.Own].
	Author kv.Author
	// Created is the time at which the access token of the caller was created, or 0. The record of this event can have expired.
	Created kv.Time
	// MayRead reports whether the caller may read a key. It is nil if the caller may read all selected keys.
	MayRead func(key []byte) bool
	// Scope contains the keys of a query without a range.
	Scope Scope
	// Addresses is true if the caller may read the addresses of authors.
	Addresses bool
}

// names reports whether name selects the author a; see [kv.HistoryQuery.Author].
func (v *Viewer) names(name string, a *kv.Author) bool {
	if addr, err := netip.ParseAddr(name); err == nil && v.Addresses && addr.Unmap().WithZone("") == a.Address {
		return true
	}
	return a.User == name || a.User == kv.TokenUser(kv.TokenID{}, name) || a.Name == name || strings.HasPrefix(a.Name, name+"@") ||
		trust.Selects(name, a.User) ||
		a.Interface == name && (name == kv.InterfaceCluster || name == kv.InterfaceEmbedded)
}

// is reports whether a is the caller; see [kv.HistoryQuery.Own].
func (v *Viewer) is(a *kv.Author) bool {
	own := &v.Author
	return a.User == own.User && a.Name == own.Name && a.Interface != kv.InterfaceCluster &&
		(a.User != "" || a.Name != "" || a.Address == own.Address.Unmap().WithZone(""))
}

// predecessor returns the last record up to which the name of the caller belonged to another user or token, or the zero value.
func (s *snapshot) predecessor(ctx context.Context, v *Viewer) (machine.Mark, error) {
	scan := s.scan(ctx, machine.Admin, newFilter(nil, nil))
	defer scan.close()
	for {
		if err := scan.next(); err != nil || scan.record == nil {
			return machine.Mark{}, err
		}
		a := machine.DecodeAdmin(scan.record.Admin)
		if a.Action == "user delete" && trust.UserName(a.Target) == v.Author.User ||
			a.Action == "token create" && kv.TokenUser(kv.TokenID{}, a.Target) == v.Author.User {
			return scan.record.Mark, nil
		}
	}
}

// beforeCaller reports whether a record is older than the user or token of the caller.
func (q *query) beforeCaller(r *record) bool {
	return r.Mark.Time < q.viewer.Created || cursorOf(r).compare(cursor{revision: q.nameFreed.Revision, admin: q.nameFreed.Seq}) <= 0
}
