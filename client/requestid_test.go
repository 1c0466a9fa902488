package client

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/concord-kv/concord/kv"
)

// Requests can begin and end in any order. Each ID must be new, and no request in
// progress may be outside the window of its client ID, where a retry would be rejected.
func TestRequestIDs(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		clients := byte(0)
		ids := requestIDs{random: func() (id [16]byte) {
			clients++
			return [16]byte{clients}
		}}
		type request struct {
			id   kv.RequestID
			done func()
		}
		var inProgress []request
		newest := map[[16]byte]uint64{}
		for range rapid.IntRange(0, 500).Draw(t, "steps") {
			if len(inProgress) > 0 && rapid.IntRange(0, 2).Draw(t, "end a request") == 0 {
				i := rapid.IntRange(0, len(inProgress)-1).Draw(t, "request")
				inProgress[i].done()
				inProgress = append(inProgress[:i], inProgress[i+1:]...)
				continue
			}
			id, done := ids.next()
			if want := newest[id.Client] + 1; id.Seq != want {
				t.Fatalf("sequence number %d, want %d", id.Seq, want)
			}
			newest[id.Client] = id.Seq
			inProgress = append(inProgress, request{id, done})
			for _, r := range inProgress {
				if newest[r.id.Client]-r.id.Seq >= resultWindow {
					t.Fatalf("request %d is still in progress when number %d is assigned", r.id.Seq, newest[r.id.Client])
				}
			}
		}
	})
}
