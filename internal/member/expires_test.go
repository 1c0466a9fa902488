package member

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestPutWithExpiryTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, n := range openCluster(t, 3) {
			want := n.Status().Time.Add(time.Minute)
			nested := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("a"), TTL: time.Hour, Expires: want}}}
			time.Sleep(300 * time.Millisecond)
			_, err := n.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpTxn, Txn: &nested}}})
			checkErr(t, "put", err, nil)
			if k, err := n.Get(t.Context(), "a", kv.Strong); err != nil || k.Expires != want {
				t.Errorf("%s: the key expires at %d (error %v), want %d", n.Name(), k.Expires, err, want)
			}
		}
	})
}

// TestOpenDirectoryOfLevel5 opens a data directory whose log has a put with an expiry time. That
// put has changed the key "patched". One transaction has created it and "control" with one TTL.
func TestOpenDirectoryOfLevel5(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", "level5.tar.gz"), dir)
	n := open(t, filepath.Join(dir, "d"))
	checkValue(t, n, "patched", `{"n":2}`)
	res, err := kv.GetKeys(t.Context(), n, 0, "control", "patched")
	checkErr(t, "read", err, nil)
	control, patched := res.KVs[0].Expires, res.KVs[1].Expires
	if level := n.machine.ClusterLevel(); level != 5 || control == 0 || patched != control {
		t.Errorf("level %d and the expiry times %d and %d, want level 5 and equal times", level, control, patched)
	}
}
