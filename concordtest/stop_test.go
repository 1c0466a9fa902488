package concordtest

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
)

// stopTogether stops members at the same time, and joins the results.
func (c *Cluster) stopTogether(members ...int) error {
	errs := make([]error, len(members))
	var stops sync.WaitGroup
	for i, m := range members {
		stops.Go(func() { errs[i] = c.Node(m).Stop() })
	}
	stops.Wait()
	return errors.Join(errs...)
}

func TestStopReportsALostMajority(t *testing.T) {
	for name, tc := range map[string]struct {
		voters, learners     int
		killed, cut, stopped []int
		want                 error
	}{
		"the only member":            {voters: 1, stopped: []int{0}},
		"one of three":               {voters: 3, stopped: []int{0}},
		"two of five":                {voters: 5, stopped: []int{0, 1}},
		"all voters, with learners":  {voters: 3, learners: 3, stopped: []int{0, 1, 2}},
		"the last running member":    {voters: 3, killed: []int{1, 2}, stopped: []int{0}},
		"two of three":               {voters: 3, stopped: []int{0, 1}, want: concord.ErrMajorityLost},
		"one after a crash":          {voters: 3, killed: []int{1}, stopped: []int{0}, want: concord.ErrMajorityLost},
		"one while another is apart": {voters: 3, cut: []int{1}, stopped: []int{0}, want: concord.ErrMajorityLost},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := Start(t, tc.voters)
				for range tc.learners {
					c.Add()
				}
				c.WaitReady()
				for _, i := range tc.killed {
					c.Kill(i)
				}
				c.Partition(tc.cut)
				time.Sleep(5 * election)
				if err := c.stopTogether(tc.stopped...); !errors.Is(err, tc.want) {
					t.Errorf("Stop: got %v, want %v", err, tc.want)
				}
				if err := c.Node(0).Close(); err != nil {
					t.Errorf("Close: %v", err)
				}
			})
		})
	}
}

// The leader has marked a voter as failed, but that voter works again a moment after the request.
func TestLeaveOutlastsAShortFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Start(t, 3)
		leader := c.Leader()
		c.Partition([]int{(leader + 1) % 3})
		time.AfterFunc(1500*time.Millisecond, c.Heal)
		if err := c.Node((leader + 2) % 3).Leave(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestFourOfFiveLeaveTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Start(t, 5)
		var leaves sync.WaitGroup
		for i := range 4 {
			leaves.Go(func() {
				if err := c.Node(i).Leave(t.Context()); err != nil {
					t.Errorf("member %d: %v", i, err)
				}
			})
		}
		leaves.Wait()
		put(t, c.Node(4), "k", "v")
	})
}
