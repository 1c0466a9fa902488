package server_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
)

// beforeDeletion runs a function once, before the first deletion.
type beforeDeletion struct {
	kv.Store
	done atomic.Bool
	do   func()
}

func (s *beforeDeletion) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if len(t.Success) > 0 && t.Success[0].Kind == kv.OpDelete && s.done.CompareAndSwap(false, true) {
		s.do()
	}
	return s.Store.Txn(ctx, t)
}

// The instance changes during the first request. Its copy must still not delete a later
// registration.
func TestRepeatedDeregistration(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), concordtest.Start(t, 1).Node(0)
	register := func(port int) {
		if _, err := service.Put(ctx, n, service.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: port}, time.Hour); err != nil {
			t.Error(err)
		}
	}
	register(80)
	addrs, _ := start(t, &beforeDeletion{Store: n, do: func() { register(81) }}, n, server.Config{})
	b := newBrowser(t, addrs[0].String())
	b.expect("DELETE /v1/services/web/a", requestID(1), "", 200, "")
	register(82)
	b.expect("DELETE /v1/services/web/a", requestID(1), "", 200, "") // a copy of the same request
	if _, err := kv.Get(ctx, n, servicekey.Ref{Service: "web", ID: "a"}.InstanceKey(), kv.Strong); err != nil {
		t.Errorf("the registration after the second copy: %v", err)
	}
}
