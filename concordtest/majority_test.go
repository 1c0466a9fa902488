package concordtest

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

// RemoveMember makes no check before it asks the leader, as if concurrent commands had all passed
// their checks.
func TestRemovalsKeepTheMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Start(t, 5)
		first := c.Leader()
		leader := c.Node(first)
		c.Kill((first + 4) % 5)
		time.Sleep(3 * time.Second)
		for i, want := range []error{nil, nil, kv.ErrUnhealthyCluster} {
			if err := leader.RemoveMember(t.Context(), c.Node((first+1+i)%5).Status().Member); !errors.Is(err, want) {
				t.Errorf("removal %d: got %v, want %v", i+1, err, want)
			}
		}
		if _, err := leader.Put(t.Context(), "k", "v"); err != nil {
			t.Error(err)
		}
	})
}
