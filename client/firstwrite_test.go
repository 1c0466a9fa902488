package client_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// afterTxnStore calls a function between the execution of a transaction and its response.
type afterTxnStore struct {
	kv.Store
	after func()
}

func (s afterTxnStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	defer s.after()
	return s.Store.Txn(ctx, t)
}

// Before its first response, a client does not know whether the server detects repeated writes.
func TestFirstWriteSurvivesOutage(t *testing.T) { virtual.Run(t, testFirstWriteSurvivesOutage) }

func testFirstWriteSurvivesOutage(t *testing.T) {
	p := newProxy(t, "")
	addr, _ := serve(t, afterTxnStore{kvtest.NewModel(kv.Limits{}), sync.OnceFunc(func() {
		p.setDown(true)
		time.AfterFunc(500*time.Millisecond, func() { p.setDown(false) })
	})}, server.Config{})
	p.setTarget(addr)
	c := open(t, client.Config{Endpoints: []string{p.addr()}, Timeout: time.Minute})
	if _, err := kv.Put(t.Context(), c, "a", "1"); err != nil {
		t.Fatal(err)
	}
	if res, err := c.Range(t.Context(), kv.Range{Key: []byte("a")}); err != nil || res.KVs[0].Version != 1 {
		t.Fatalf("got %+v and %v, want one write", res.KVs, err)
	}
}
