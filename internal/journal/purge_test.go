package journal

import (
	"math/rand/v2"
	"testing"

	"github.com/concord-kv/concord/internal/state/machine"
)

func TestPurgeWaitsForFileThatIsNotLoaded(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	secret := noise(rand.New(rand.NewPCG(1, 1)), 40)
	c.txn(put("password", secret))
	m.Flush()
	m.mu.Lock()
	m.seal(machine.Main)
	hidden := m.series[machine.Main].segments
	m.series[machine.Main].segments = nil // as after a start at which the file was unreadable
	m.mu.Unlock()
	c.apply(machine.EncodePurge(nil, []byte("password"), nil))
	m.Purge(t.Context())
	wantEqual(t, "purges without the file", m.Purged(m.machine.History().ID), uint64(0))

	m.mu.Lock()
	m.series[machine.Main].segments = withSegments(m.series[machine.Main].segments, hidden...)
	m.mu.Unlock()
	m.Purge(t.Context())
	wantEqual(t, "purges with the file", m.Purged(m.machine.History().ID), uint64(1))
	if m.contains(t, secret) {
		t.Error("the files contain the secret")
	}
}
