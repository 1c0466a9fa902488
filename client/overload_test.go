package client_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// overloaded refuses the given number of writes.
type overloaded struct {
	kv.Store
	refusals atomic.Int64
}

func (s *overloaded) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.refusals.Add(-1) >= 0 {
		return kv.TxnResult{}, kv.ErrOverloaded
	}
	return s.Store.Txn(ctx, t)
}

func TestRefusedCallIsRepeated(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		store := &overloaded{Store: kvtest.NewModel(kv.Limits{})}
		addr, _ := serveCluster(t, store, singleMember{store: store.Store, id: 1}, server.Config{})
		c := open(t, client.Config{Endpoints: []string{addr}, NoRequestIDs: true})
		store.refusals.Store(3)
		if _, err := kv.Put(t.Context(), c, "a", "b"); err != nil {
			t.Errorf("a put after three refusals has failed: %v", err)
		}
		if left := store.refusals.Load(); left != -1 {
			t.Errorf("the store has received %d calls, want 4", 3-left)
		}
	})
}
