package member

import (
	"context"
	"testing"
)

// TestResponds: the Raft loop of a member responds without a majority, but not after the member was
// closed.
func TestResponds(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		c.close(1)
		c.close(2)
		n := c.nodes[0]
		if err := n.Responds(t.Context()); err != nil {
			t.Errorf("without a majority, Responds returned the error %v, want nil", err)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		c.close(0)
		if n.Responds(ended) == nil || n.Responds(t.Context()) == nil {
			t.Error("after the member was closed, Responds returned nil, want an error")
		}
	})
}
