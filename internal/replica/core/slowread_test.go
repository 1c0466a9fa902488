package core

import (
	"encoding/binary"
	"testing"

	"go.etcd.io/raft/v3"
)

// On a slow link, the response to a ReadIndex request arrives after its retry was sent. It must
// still complete the read. A response also completes earlier reads, but no later ones.
func TestReadAcceptsEachOfItsOwnAttempts(t *testing.T) {
	for attempt, want := range map[uint64]int{4: 0, 5: 1, 6: 1, 7: 2, 8: 0} {
		c := &Core{reads: readRequests{attempt: 4}}
		c.reads.start(1, 1, 0)
		c.reads.attempt = 6
		c.reads.start(2, 1, 0)
		c.reads.attempt = 7
		c.readIndexReceived(raft.ReadState{RequestCtx: binary.LittleEndian.AppendUint64(make([]byte, 8), attempt)})
		if got := len(c.out.Responses); got != want {
			t.Errorf("attempt %d: %d responses, want %d", attempt, got, want)
		}
	}
}
