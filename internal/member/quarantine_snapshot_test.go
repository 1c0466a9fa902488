package member

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// The member with the wrong data leads, and another one needs a snapshot. With a copy, the two
// would be a majority.
func TestWrongDataIsNotCopied(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const healthy, behind, faulty = 0, 1, 2
	for name, isQuarantined := range map[string]bool{"quarantined": true, "no majority": false} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := openFaulty(t, 3, map[int]string{faulty: "lost"})
				c.makeLeader(healthy)
				n := c.nodes[faulty]
				if !isQuarantined {
					c.kill(behind)
				}
				mustPut(t, c.nodes[healthy], "lost")
				if isQuarantined {
					poll.Until(t, "the alarm is applied", n.hasMismatchAlarm)
					c.kill(behind)
				}
				poll.Until(t, "the cluster rejects writes", func() bool { return slices.Contains(n.Alarms(), consistency.NoMajorityAlarm()) })
				c.truncateLog(faulty, healthy)
				c.kill(healthy)
				c.start(behind)
				poll.Until(t, "the faulty member leads", func() bool { return c.nodes[behind].Status().Leader == n.id })
				applied := appliedIndex(n)
				checkAlways(t, n, func() error {
					if appliedIndex(c.nodes[behind]) >= applied {
						return errors.New("the returning member has received the wrong data")
					}
					return nil
				})
			})
		})
	}
}

// The leader knows of the dispute before its alarm is committed, and after an operator has cleared
// that.
func TestDisputedDataIsNotCopiedWithoutAlarm(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 2, map[int]string{1: "lost"})
		c.makeLeader(0)
		n := c.nodes[0]
		mustPut(t, n, "lost")
		poll.Until(t, "the alarm is raised", n.isDisputed)
		poll.Until(t, "a snapshot is refused without the alarm", func() bool {
			_, _ = n.SetAlarm(t.Context(), consistency.NoMajorityAlarm(), false) // the condition covers a failure
			_, err := undisputedWriter{io.Discard, n}.Write(nil)
			return errors.Is(err, errDisputedData) && !n.isDisputed()
		})
	})
}

// The other voter stops before the alarm is committed. The former leader must still know the
// dispute when it leads again.
func TestDisputeOutlastsLeadership(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 2, map[int]string{1: "lost"})
		c.makeLeader(0)
		n := c.nodes[0]
		mustPut(t, n, "lost")
		poll.Until(t, "the leader finds the difference", n.comparison.FoundNoMajority)
		c.kill(1)
		poll.Until(t, "the leader steps down", func() bool { return n.Status().Leader == 0 })
		checkAlways(t, n, func() error {
			if _, err := (undisputedWriter{io.Discard, n}).Write(nil); err == nil {
				return errors.New("the member would send a snapshot")
			}
			return nil
		})
	})
}

// A majority has already decided against the faulty member, so the data of the leader is not in
// dispute.
func TestCorrectDataIsCopiedDuringQuarantine(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		const healthy, behind, faulty = 0, 1, 2
		c := openFaulty(t, 3, map[int]string{faulty: "lost"})
		c.makeLeader(healthy)
		n := c.nodes[healthy]
		mustPut(t, n, "lost")
		poll.Until(t, "the alarm is applied", c.nodes[faulty].hasMismatchAlarm)
		c.kill(behind)
		poll.Until(t, "the cluster rejects writes", func() bool { return slices.Contains(n.Alarms(), consistency.NoMajorityAlarm()) })
		c.truncateLog(healthy, healthy)
		c.truncateLog(faulty, healthy)
		c.start(behind)
		poll.Until(t, "the cluster accepts writes", func() bool { return !slices.Contains(n.Alarms(), consistency.NoMajorityAlarm()) })
		checkValue(t, c.nodes[behind], "lost", "value")
	})
}

// truncateLog writes through the member writer until the log of member i has lost all its current
// entries.
func (c *testCluster) truncateLog(i, writer int) {
	c.t.Helper()
	n := c.nodes[i]
	last := n.replica.Status().LastIndex
	c.waitFor(func() error {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*n.cfg.ElectionTimeout)
		defer cancel()
		_, _ = kv.Put(ctx, c.nodes[writer], "filler", make([]byte, 1<<20)) // a rejected write also fills the log
		_, err := n.replica.Snapshot(ctx)
		if err == nil && n.replica.Status().FirstIndex <= last {
			return errors.New("the log is not truncated")
		}
		return err
	})
}
