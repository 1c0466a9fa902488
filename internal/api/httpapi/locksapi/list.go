package locksapi

import (
	"net/http"
	"slices"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
)

// client is a client that holds a lock or waits for it.
type client struct {
	coord.LockInfo
	Lease string `json:"lease"`
}

func list(w http.ResponseWriter, r *httpapi.Request) error {
	prefix := r.Params.Text("prefix")
	if err := r.Params.Err(); err != nil {
		return err
	}
	return writeClients(w, r, prefix, func(string) bool { return true })
}

// get responds with the clients of one lock. The list is empty if no client uses the lock.
func get(w http.ResponseWriter, r *httpapi.Request) error {
	if r.Name == "" {
		return invalid("the name of the lock is missing", "GET /v1/locks lists all locks")
	}
	return writeClients(w, r, r.Name, func(name string) bool { return name == r.Name })
}

func writeClients(w http.ResponseWriter, r *httpapi.Request, prefix string, selected func(name string) bool) error {
	all, err := coord.List(r.Context(), r.Store, prefix)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(l coord.LockInfo) bool { return !selected(l.Name) })
	out := make([]client, len(all))
	for i, l := range all {
		out[i] = client{l, l.Lease.String()}
	}
	httpapi.WriteJSON(w, http.StatusOK, map[string]any{"locks": out})
	return nil
}
