package watch

import (
	"math/rand/v2"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// Watches start and end their reads in any order. OldestUnread must always return the lowest
// revision among them.
func TestOldestUnreadOfManyWatches(t *testing.T) {
	var s Set
	watches, reading := make([]Watch, 8), map[*Watch]kv.Revision{}
	random := rand.New(rand.NewPCG(1, 2))
	for step := range 2000 {
		w := &watches[random.IntN(len(watches))]
		if reading[w] != 0 && random.IntN(3) > 0 {
			s.clearUnread(w)
			delete(reading, w)
		} else {
			reading[w] = kv.Revision(1 + random.IntN(1000))
			s.setUnread(w, reading[w])
		}
		want := kv.Revision(0)
		for _, rev := range reading {
			if want == 0 || rev < want {
				want = rev
			}
		}
		if got := s.OldestUnread(); got != want || len(s.unread) != len(reading) {
			t.Fatalf("step %d: revision %d and %d watches, want revision %d and %d watches", step, got, len(s.unread), want, len(reading))
		}
	}
}
