package client_test

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

func TestExpiryTimeIsSent(t *testing.T) {
	t.Parallel()
	const expires = kv.Time(123_456)
	m := kvtest.NewModel(kv.Limits{}) // it uses each expiry time that it receives
	addr, _ := serveCluster(t, m, singleMember{store: m, id: 1}, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}})
	put := kv.Op{Kind: kv.OpPut, Key: []byte("a"), TTL: time.Hour, Expires: expires}
	nested := kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: []kv.Op{put}}}
	for range 12 { // the later puts are combined calls
		for _, op := range []kv.Op{put, nested} {
			if _, err := c.Txn(t.Context(), kv.Txn{Success: []kv.Op{op}}); err != nil {
				t.Fatal(err)
			}
			if k, err := c.Get(t.Context(), "a", kv.Strong); err != nil || k.Expires != expires {
				t.Fatalf("%v: the key expires at %d (error %v), want %d", op.Kind, k.Expires, err, expires)
			}
		}
	}
}
