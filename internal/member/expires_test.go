package member

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Below feature level 5, the log must contain no expiry time, because older members would stop at
// it. A follower then has only the TTL of the put, until an earlier write has shown it the time.
func TestExpiryTimeByLevel(t *testing.T) {
	for level, tolerance := range map[uint32]time.Duration{machine.Level4: 10 * time.Millisecond, clusterclock.Level: 0} {
		synctest.Test(t, func(t *testing.T) {
			for _, n := range openCluster(t, 3, func(c *Config) { c.InitialLevel = level }) {
				for _, first := range []bool{true, false} {
					want := n.Status().Time.Add(time.Minute)
					put := kv.Op{Kind: kv.OpPut, Key: []byte("a"), TTL: time.Hour, Expires: want}
					nested := kv.Txn{Success: []kv.Op{put}}
					time.Sleep(300 * time.Millisecond)
					res, err := n.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpTxn, Txn: &nested}}})
					checkErr(t, "put", err, nil)
					if got := nested.Success[0]; got.TTL != put.TTL || got.Expires != put.Expires {
						t.Errorf("level %d: the member has changed the caller's operation to %+v", level, got)
					}
					_, _, leads := leader{n}.Leading()
					if level < machine.Level5 && first && !leads {
						want = res.Time.Add(put.TTL)
					}
					k, err := n.Get(t.Context(), "a", kv.Strong)
					if err != nil || k.Expires.Sub(want).Abs() > tolerance {
						t.Errorf("level %d, leader %t: the key expires at %d (error %v), want %d", level, leads, k.Expires, err, want)
					}
				}
			}
		})
	}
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
