package history_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// A key has a lease at the target, is deleted in a gap of the series busy, and is created again
// without a lease.
func TestLeasedKeyInBusyGap(t *testing.T) {
	t.Parallel()
	f := start(t)
	_, err := f.Grant(f.ctx, kv.Grant{ID: 7, TTL: time.Hour})
	f.check(err)
	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{MaxBytes: new(int64(1 << 20))}))
	put := func(key string, value []byte) kv.Revision {
		res, err := f.Txn(f.ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: value, Lease: 7}}})
		f.check(err)
		return res.Revision
	}
	target := put("app/k", []byte("old"))
	f.write("app/certain=1")
	f.write("-app/k")
	f.write("app/k=new")
	random, noise := rand.NewChaCha8([32]byte{}), make([]byte, 20<<10)
	poll.Until(t, "a gap", func() bool {
		_, _ = random.Read(noise) // never fails
		put("heartbeat", noise)
		status, err := f.HistoryStatus(f.ctx)
		return err == nil && len(status.Gaps) > 0
	})
	f.write("-heartbeat")
	f.compact()
	r := prefixTo("app/", target)
	cautions := strings.Join(f.plan(r).Cautions(), "\n")
	if !strings.Contains(cautions, "app/k") || strings.Contains(cautions, "app/certain") {
		t.Errorf("got the cautions %q, want only app/k", cautions)
	}
	f.undo(r)
	f.expect("")
}
