package journal

import (
	"math/rand/v2"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestBacklogIsTrimmedWhileItIsWritten(t *testing.T) {
	const written, bound = 24 << 20, 18 << 20
	value := noise(rand.New(rand.NewPCG(1, 1)), 256<<10)
	for _, isReplaying := range []bool{false, true} {
		c := newCluster(t, 1)
		c.states = nil
		m := c.members[0]
		c.change(smallSegments)
		if !isReplaying {
			m.Expire(kv.Time(c.now))
		}
		for i := range written / len(value) {
			c.txn(put(string(rune('0'+i)), value))
		}
		m.Flush()
		if size := m.Stats().Bytes; (size > bound) != isReplaying {
			t.Errorf("replaying %t: the history has %d MiB, and its limit is 8", isReplaying, size>>20)
		}
	}
}
