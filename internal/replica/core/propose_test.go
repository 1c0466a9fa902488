package core

import "testing"

// With many callers and near members, a few small commands wait for the previous commit, but large
// commands do not.
func TestLargeCommandsDoNotWaitForTheCommit(t *testing.T) {
	c := &Core{options: Options{MaxEntryBytes: 1 << 20}}
	for _, test := range []struct {
		uncommitted int
		bytes       int64
		want        bool
	}{{0, 100, true}, {1, 100, false}, {1, largeEntry, true}, {2, largeEntry, false}} {
		c.flow.forwards = pipeline{batches: make([]sentBatch, test.uncommitted), load: 100}
		if got := c.mayStartBatch(1, test.bytes); got != test.want {
			t.Errorf("a command of %d bytes after %d uncommitted entries: got %t, want %t", test.bytes, test.uncommitted, got, test.want)
		}
	}
}
