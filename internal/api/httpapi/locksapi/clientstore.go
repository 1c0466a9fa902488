package locksapi

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// clientStore is the store through which this member acquires a lock for an HTTP client. Package
// coord would describe the member's own process as the holder of the lock. clientStore replaces
// that description with a description of the client.
type clientStore struct {
	kv.Store
	member kv.Store       // see [Routes]
	client map[string]any // description of the client; nil in an election, where the client chooses the value
	// provisional is true if the client's lock key gets a short TTL while the client waits; see
	// [provisionalTTL].
	provisional bool
	// put is a copy of the operation that created the lock key, but without a TTL. It is executed
	// once the client holds the lock, to remove the key's TTL. It is nil until the key is written.
	put    atomic.Pointer[kv.Op]
	retain atomic.Bool // do not revoke the lease, because the client holds the lock
}

func describeClient(r *httpapi.Request, owner string) map[string]any {
	address, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		address = r.RemoteAddr // a Unix socket
	}
	if owner == "" {
		owner, _, _ = strings.Cut(r.UserAgent(), " ")
		owner = strings.ToValidUTF8(owner[:min(len(owner), wire.MaxLockOwner)], "")
	}
	return map[string]any{"address": address, "process": owner, "host": "", "pid": 0}
}

func (s *clientStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	t.Success = slices.Clone(t.Success)
	for i := range t.Success {
		op, fields := &t.Success[i], map[string]any{}
		if op.Kind != kv.OpPut {
			continue
		}
		if s.client != nil && deepjson.Unmarshal(op.Value, &fields) == nil {
			maps.Copy(fields, s.client)
			value, err := json.Marshal(fields)
			if err != nil {
				return kv.TxnResult{}, err
			}
			op.Value = value
		}
		if s.provisional {
			s.put.Store(new(*op))
			op.TTL = provisionalTTL
		}
	}
	return s.Store.Txn(ctx, t)
}

// Revoke revokes a lease with the member's own rights instead of the client's, because the client's
// token can expire while the client waits for the lock.
func (s *clientStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	if s.retain.Load() {
		return kv.Header{}, nil
	}
	anonymous, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	return s.member.Revoke(anonymous, id)
}
