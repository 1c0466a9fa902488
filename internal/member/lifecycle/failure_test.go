package lifecycle

import (
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
)

func TestRecoveryOfTheOnlyMemberSeparatesNothing(t *testing.T) {
	all := []memberfile.Recovery{{ID: 1}, {ID: 2, Removed: []uint64{7}}, {ID: 3}, {ID: 4, OldCluster: 9}}
	for n, want := range []uint64{0, 0, 2, 2, 4} {
		if got := LastSeparation(all[:n]); got != want {
			t.Errorf("after %d recoveries: got %d, want %d", n, got, want)
		}
	}
}
