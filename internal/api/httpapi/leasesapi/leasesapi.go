// Package leasesapi implements the routes of Concord's HTTP API for leases.
package leasesapi

import (
	"bytes"
	"errors"
	"slices"
	"strconv"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// Routes returns the routes for leases.
func Routes() []httpapi.Route {
	return []httpapi.Route{
		httpapi.BindRequest(&wire.ListLeases, list), httpapi.BindRequest(&wire.GrantLease, grant), httpapi.BindRequest(&wire.GetLease, get),
		httpapi.BindRequest(&wire.RenewLease, renew), httpapi.BindRequest(&wire.RevokeLease, revoke),
	}
}

// parseID parses a hexadecimal lease ID, as [kv.LeaseID.String] formats it. It accepts negative IDs
// too, because etcd's clients can choose them.
func parseID(text string) (kv.LeaseID, error) {
	if id, err := strconv.ParseUint(text, 16, 64); err == nil {
		return kv.LeaseID(id), nil
	}
	id, err := strconv.ParseInt(text, 16, 64)
	if err != nil {
		return 0, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid lease ID; nothing was done"),
			"write the ID in hexadecimal, as GET /v1/leases lists it")
	}
	return kv.LeaseID(id), nil
}

func list(r *httpapi.Request, _ *wire.None) (out wire.Leases, err error) {
	all, err := r.Store.Leases(r.Context())
	if err != nil {
		return out, err
	}
	page := all.IDs
	if text := r.Params.TextOrEmpty("start-after"); text != "" {
		after, err := parseID(text)
		if err != nil {
			return out, err
		}
		at, found := slices.BinarySearch(page, after)
		page = page[at:]
		if found {
			page = page[1:]
		}
	}
	out = wire.Leases{Leases: []wire.Lease{}, Count: len(all.IDs)}
	if len(page) > wire.MaxLeases {
		page = page[:wire.MaxLeases]
		out.Next = page[len(page)-1].String()
	}
	wanted := bytes.ToLower([]byte(r.Params.Text("contains")))
	matches := func(text []byte) bool { return bytes.Contains(bytes.ToLower(text), wanted) }
	for _, id := range page {
		switch l, err := r.Store.TimeToLive(r.Context(), id, true); {
		case err == nil:
			if matches([]byte(id.String())) || matches([]byte(l.Creator)) || slices.ContainsFunc(l.Keys, matches) {
				out.Leases = append(out.Leases, describe(&l))
			}
		case !errors.Is(err, kv.ErrLeaseNotFound):
			return out, err
		}
	}
	return out, r.Params.Err()
}

func describe(l *kv.LeaseResult) wire.Lease {
	out := wire.Lease{
		ID: l.ID.String(), TTLMillis: l.TTL.Milliseconds(), LeftMillis: l.Left.Milliseconds(), Creator: l.Creator,
		KeyCount: len(l.Keys), Keys: make([]wire.LeaseKey, min(len(l.Keys), wire.MaxLeaseKeys)),
	}
	isUserKey := func(key []byte) bool {
		class := keyclass.Of(&kv.KeyValue{Key: key, Lease: l.ID})
		return class == "" || class == kv.ClassLock
	}
	out.Internal = len(l.Keys) > 0 && !slices.ContainsFunc(l.Keys, isUserKey)
	for i := range out.Keys {
		out.Keys[i].Key, out.Keys[i].KeyBase64 = wire.TextOf(l.Keys[i])
	}
	return out
}

func revoke(r *httpapi.Request, _ *wire.None) (wire.Revision, error) {
	id, err := parseID(r.Name)
	if err != nil {
		return wire.Revision{}, err
	}
	h, err := r.Store.Revoke(r.Context(), id)
	return wire.Revision{Revision: h.Revision}, err
}
