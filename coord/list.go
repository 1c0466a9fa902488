package coord

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// ErrNotHeld: no client holds the lock.
var ErrNotHeld = &kv.Error{Code: kv.NotFound, Message: "no client holds the lock"}

// LockInfo describes a client that holds a lock, leads an election, or waits for one of these.
type LockInfo struct {
	// Name is the name of the lock or election.
	Name string `json:"name"`
	// Held is true if the client holds the lock, and false if it waits.
	Held bool `json:"held"`
	// Mode is "exclusive", "shared" or "slots". Elections and the locks of etcd clients are
	// exclusive.
	Mode string `json:"mode"`
	// Slots is the number of slots if Mode is slots.
	Slots int `json:"slots,omitempty"`
	// Key is the client's lock key. Token is the fencing token, see [Lock.Token].
	Key   string      `json:"key"`
	Token kv.Revision `json:"token"`
	Lease kv.LeaseID  `json:"lease"`
	// Started is the time at which the client requested the lock, by the clock of its host. This
	// and the following fields are empty for elections and for the locks of etcd clients.
	Started time.Time `json:"started,omitzero"`
	Host    string    `json:"host,omitempty"`
	Address string    `json:"address,omitempty"`
	Process string    `json:"process,omitempty"`
	PID     int       `json:"pid,omitempty"`
	// Info is the value of the option [Info] as JSON.
	Info json.RawMessage `json:"info,omitempty"`
	// Value is the value that a candidate publishes in an election. For locks, it is usually empty.
	Value string `json:"value,omitempty"`
}

// List returns the holders and waiters of all locks and elections whose name starts with prefix.
// An empty prefix selects all. The result is sorted by name, and then in the order in which the
// clients acquire the lock. List reads all keys that start with prefix.
//
// A client of the lock NAME needs a permission only for the keys that start with NAME/. If the
// caller may read only these keys, List with the prefix NAME returns the lock NAME and the locks
// below it.
func List(ctx context.Context, s kv.KV, prefix string) ([]LockInfo, error) {
	all, err := listKeys(ctx, s, prefix, prefix)
	if errors.Is(err, kv.ErrPermissionDenied) && prefix != "" && !strings.HasSuffix(prefix, "/") {
		return listKeys(ctx, s, prefix+"/", prefix)
	}
	return all, err
}

// listKeys scans the keys under keyPrefix, and returns the holders and waiters of the locks whose
// names start with prefix. keyPrefix must equal prefix or prefix+"/".
func listKeys(ctx context.Context, s kv.KV, keyPrefix, prefix string) ([]LockInfo, error) {
	queues := map[string][]kv.KeyValue{}
	for page, err := range pager.Pages(ctx, s, pager.Prefix(keyPrefix)) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.KVs {
			if name, ok := lockOf(&k); ok && len(name) >= len(prefix) {
				queues[name] = append(queues[name], k.Clone())
			}
		}
	}
	var all []LockInfo
	for name, queue := range queues { // sorted below
		all = append(all, describe(name, queue)...)
	}
	slices.SortFunc(all, func(a, b LockInfo) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Token, b.Token))
	})
	return all, nil
}

// describe returns the state of the clients in the queue of a lock. It sorts the queue.
func describe(name string, queue []kv.KeyValue) []LockInfo {
	slices.SortFunc(queue, func(a, b kv.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	all := make([]LockInfo, len(queue))
	lowest := limit(queue[0].Value) // the lowest limit of the keys so far; see place for the rule
	for i, k := range queue {
		lowest = min(lowest, limit(k.Value))
		r, ok := parseRecord(k.Value)
		all[i] = LockInfo{
			Name:    name,
			Held:    i < lowest,
			Mode:    cmp.Or(r.Lock, "exclusive"),
			Slots:   r.Slots,
			Key:     string(k.Key),
			Token:   k.CreateRevision,
			Lease:   k.Lease,
			Started: r.Started,
			Host:    r.Host,
			Address: r.Address,
			Process: r.Process,
			PID:     r.PID,
			Info:    r.Info,
		}
		if !ok {
			all[i].Value = string(k.Value)
		}
	}
	return all
}

// Break releases the lock with the given name by force: it deletes the keys of all clients that
// hold the lock. The contexts of these clients end a moment later, so two clients can run at the
// same time. Use Break only if a holder does not respond. Break returns [ErrNotHeld] if no client
// holds the lock. To release only the lock of a client that [List] has returned, use
// [LockInfo.Break].
func Break(ctx context.Context, s kv.KV, name string) error {
	prefix := []byte(name + "/")
	res, err := s.Range(ctx, kv.Range{Key: prefix, End: kv.Prefix(prefix)})
	if err != nil {
		return err
	}
	queue := slices.DeleteFunc(res.KVs, func(k kv.KeyValue) bool { return !belongsTo(name, &k) })
	if len(queue) == 0 {
		return kv.Errorf(kv.NotFound, "lock %q: %w", name, ErrNotHeld)
	}
	for _, client := range describe(name, queue) {
		if !client.Held {
			continue
		}
		if err := client.Break(ctx, s); err != nil && !errors.Is(err, ErrNotHeld) {
			return err
		}
	}
	return nil
}

// Break deletes the lock key of the holder or waiter that l describes; see the function [Break]. If
// that client has already released the lock, Break changes nothing and returns [ErrNotHeld].
func (l *LockInfo) Break(ctx context.Context, s kv.KV) error {
	key := []byte(l.Key)
	res, err := s.Txn(keyclass.Intervention(ctx, "lock break"), kv.Txn{
		Compare: []kv.Compare{{Key: key, Target: kv.CompareCreate, Number: int64(l.Token)}},
		Success: []kv.Op{{Kind: kv.OpDelete, Key: key}},
	})
	if err == nil && !res.Succeeded {
		return kv.Errorf(kv.NotFound, "lock %q: %w", l.Name, ErrNotHeld)
	}
	return err
}
