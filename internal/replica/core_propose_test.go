package replica

import "testing"

// While a log entry is uncommitted, a few small commands wait for its commit, but large commands do
// not.
func TestLargeCommandsDoNotWaitForTheCommit(t *testing.T) {
	c := &Core{options: Options{MaxEntryBytes: 1 << 20}}
	for _, test := range []struct {
		uncommitted int
		bytes       int64
		want        bool
	}{{0, 100, true}, {1, 100, false}, {1, largeEntry, true}, {2, largeEntry, false}} {
		if got := c.flow.allows(test.uncommitted, 1, test.bytes, c); got != test.want {
			t.Errorf("a command of %d bytes after %d uncommitted entries: allows returned %t, want %t", test.bytes, test.uncommitted, got, test.want)
		}
	}
}
