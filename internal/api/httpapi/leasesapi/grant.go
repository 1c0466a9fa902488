package leasesapi

import (
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func grant(r *httpapi.Request, _ *wire.None) (wire.GrantedLease, error) {
	r.Params.Require("ttl", "10s")
	g := kv.Grant{ID: r.Params.Lease("id"), TTL: r.Params.Duration("ttl")}
	if err := r.Params.Err(); err != nil {
		return wire.GrantedLease{}, err
	}
	l, err := r.Store.Grant(r.Context(), g)
	if !errors.Is(err, kv.ErrLeaseExists) {
		return wire.FromRenewal(l), err
	}
	switch l, err = r.Store.TimeToLive(r.Context(), g.ID, false); {
	case err != nil:
	case (l.TTL - g.TTL).Abs() >= time.Millisecond:
		err = kv.WithNextStep(kv.ErrLeaseExists, "the existing lease has another TTL; choose a random ID")
	default:
		// A lease with this ID and TTL already exists. Renew it, because the client assumes that
		// the TTL starts with this request.
		l, err = r.Store.KeepAlive(r.Context(), g.ID)
	}
	return wire.FromRenewal(l), err
}

func renew(r *httpapi.Request, _ *wire.None) (wire.GrantedLease, error) {
	id, err := parseID(r.Name)
	if err != nil {
		return wire.GrantedLease{}, err
	}
	l, err := r.Store.KeepAlive(r.Context(), id)
	return wire.FromRenewal(l), err
}

func get(r *httpapi.Request, _ *wire.None) (wire.Lease, error) {
	id, err := parseID(r.Name)
	if err != nil {
		return wire.Lease{}, err
	}
	l, err := r.Store.TimeToLive(r.Context(), id, true)
	return describe(&l), err
}
