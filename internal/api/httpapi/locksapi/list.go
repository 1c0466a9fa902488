package locksapi

import (
	"bytes"
	"strconv"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func list(r *httpapi.Request, _ *wire.None) (wire.Locks, error) {
	prefix := r.Params.Text("prefix")
	if err := r.Params.Err(); err != nil {
		return wire.Locks{}, err
	}
	return clients(r, prefix, func(string) bool { return true })
}

// get returns the clients of one lock. The list is empty if no client uses the lock.
func get(r *httpapi.Request, _ *wire.None) (wire.Locks, error) {
	if r.Name == "" {
		return wire.Locks{}, invalid("the name of the lock is missing", "GET /v1/locks lists all locks")
	}
	return clients(r, r.Name, func(name string) bool { return name == r.Name })
}

func clients(r *httpapi.Request, prefix string, selected func(name string) bool) (wire.Locks, error) {
	all, err := coord.List(r.Context(), httpapi.Collecting(r.Store, clientText), prefix)
	out := wire.Locks{Locks: []wire.LockClient{}}
	for _, l := range all {
		if selected(l.Name) {
			out.Locks = append(out.Locks, wire.LockClient{LockInfo: l, Lease: l.Lease.String()})
		}
	}
	return out, err
}

// clientText returns the size of k if k is the key of a client of a lock, whose name ends with its lease ID.
func clientText(k *kv.KeyValue) int {
	id, err := strconv.ParseUint(string(k.Key[bytes.LastIndexByte(k.Key, '/')+1:]), 16, 64)
	if err != nil || k.Lease == 0 || kv.LeaseID(id) != k.Lease {
		return 0
	}
	return len(k.Key) + len(k.Value)
}
