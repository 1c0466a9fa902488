package locksapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/lockkey"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

func list(r *httpapi.Request, _ *wire.None) (wire.Locks, error) {
	prefix := r.Params.TextOrEmpty("prefix")
	if err := r.Params.Err(); err != nil {
		return wire.Locks{}, err
	}
	return clients(r.Context(), r.Store, prefix)
}

// get responds with the clients that hold or wait for one lock. The list is empty if there are
// none. If the request asks for an event stream, the events contain only the holders of the lock.
func (a *api) get(w http.ResponseWriter, r *httpapi.Request, _ *wire.None) error {
	if r.Name == "" {
		return httpapi.Invalid("the name of the lock is missing", "GET /v1/locks lists all locks")
	}
	stream, err := r.WantsStream()
	if err != nil {
		return err
	}
	if stream {
		return a.watch(w, r)
	}
	return r.Collect(r.Context(), func(ctx context.Context) error {
		locks, err := clients(ctx, r.Store, r.Name)
		if err != nil {
			return err
		}
		locks.Locks = slices.DeleteFunc(locks.Locks, func(l wire.LockClient) bool { return l.Name != r.Name })
		httpapi.WriteJSON(w, http.StatusOK, locks)
		return nil
	})
}

func clients(ctx context.Context, s httpapi.Store, prefix string) (wire.Locks, error) {
	all, err := coord.List(ctx, httpapi.Collecting(s, clientText), prefix)
	return locksOf(all), err
}

func locksOf(all []coord.LockInfo) wire.Locks {
	out := wire.Locks{Locks: []wire.LockClient{}}
	for _, l := range all {
		if deepjson.IsDeep(l.Info) { // its encoding needs a large stack, and can fail the whole list
			l.Info = nil
		}
		out.Locks = append(out.Locks, wire.LockClient{LockInfo: l, Lease: l.Lease.String()})
	}
	return out
}

// clientText returns the size in bytes of k if k belongs to a client that holds or waits for a
// lock. For other keys, it returns 0.
func clientText(k *kv.KeyValue) int {
	if _, ok := lockkey.Name(k.Key, k.Lease); !ok {
		return 0
	}
	return len(k.Key) + len(k.Value)
}
