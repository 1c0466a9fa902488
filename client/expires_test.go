package client_test

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// leveledMember reports the lowest feature level of the members.
type leveledMember struct {
	singleMember
	memberLevel uint32
}

func (m leveledMember) Capabilities() kv.Capabilities {
	return kv.Capabilities{MemberLevel: func() uint32 { return m.memberLevel }}
}

// An older member would ignore the expiry time, so the client sends only the TTL.
func TestExpiryTimeIsSentOnlyIfAllMembersAcceptIt(t *testing.T) {
	t.Parallel()
	const expires = kv.Time(123_456)
	for level, accepted := range map[uint32]bool{4: false, 5: true} {
		m := kvtest.NewModel(kv.Limits{}) // it uses each expiry time that it receives
		addr, _ := serveCluster(t, m, leveledMember{singleMember{store: m, id: 1}, level}, server.Config{})
		c := open(t, client.Config{Endpoints: []string{addr}})
		put := kv.Op{Kind: kv.OpPut, Key: []byte("a"), TTL: time.Hour, Expires: expires}
		nested := kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: []kv.Op{put}}}
		for range 12 { // the later puts are combined calls
			for _, op := range []kv.Op{put, nested} {
				res, err := c.Txn(t.Context(), kv.Txn{Success: []kv.Op{op}})
				if err != nil {
					t.Fatal(err)
				}
				want := res.Time.Add(put.TTL)
				if accepted {
					want = expires
				}
				if k, err := c.Get(t.Context(), "a", kv.Strong); err != nil || k.Expires != want {
					t.Fatalf("level %d, %v: the key expires at %d (error %v), want %d", level, op.Kind, k.Expires, err, want)
				}
			}
		}
	}
}
