package replica

import (
	"encoding/binary"
	"testing"

	"go.etcd.io/raft/v3"
)

// On a slow link, the response to a ReadIndex request arrives after its retry was sent. It must
// still complete the read.
func TestReadAcceptsEachOfItsOwnAttempts(t *testing.T) {
	for attempt, want := range map[uint64]int{4: 0, 5: 1, 6: 1, 7: 0} {
		c := &Core{reads: readRequest{attempt: 4}}
		c.reads.start(1)
		c.reads.attempt, c.reads.sent = 6, true
		c.readIndexReceived(raft.ReadState{RequestCtx: binary.LittleEndian.AppendUint64(make([]byte, 8), attempt)})
		if got := len(c.out.Responses); got != want {
			t.Errorf("attempt %d: %d responses, want %d", attempt, got, want)
		}
	}
}
