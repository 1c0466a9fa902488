package member

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/storage/memberfile"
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
			return errors.Is(err, writepath.ErrDisputedData) && !n.isDisputed()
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

// seeStrayCluster does what discovery does when it finds another cluster with the same name and
// secret.
func seeStrayCluster(t *testing.T, n *Node) {
	t.Helper()
	n.addConflict(&bootstrap.DuplicateCluster{
		Cluster: uint64(n.machine.Cluster()), Other: 7, Name: "stray", OtherAddrs: []string{"127.0.0.1:1"},
	})
	poll.Until(t, "the conflict is saved", func() bool { return n.savedMemberFile().DataMismatch })
}

// forgetReason leaves the record of a mismatch as version 0.5.0 writes it.
func forgetReason(t *testing.T, dir string) {
	t.Helper()
	checkErr(t, "remove the reason", os.Remove(filepath.Join(dir, memberfile.ReasonName)), nil)
}

// Two of three voters run. One has seen a stray cluster before its restart, and the other needs its
// snapshot.
func TestHealthyMajorityServesAfterStrayCluster(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, nil)
		c.makeLeader(0)
		c.kill(1)
		mustPut(t, c.nodes[0], "kept")
		c.truncateLog(0, 0)
		seeStrayCluster(t, c.nodes[0])
		c.kill(2)
		c.kill(0)
		c.start(0)
		c.open(1)
		mustPut(t, c.nodes[0], "more")
		checkValue(t, c.nodes[1], "kept", "value")
	})
}

func TestConflictWithoutReasonStopsSoleVoter(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, serveConflict)
		c.openAll()
		seeStrayCluster(t, c.nodes[0])
		c.close(0)
		forgetReason(t, c.dirs[0])
		c.start(0)
		n := c.nodes[0]
		poll.Until(t, "only the conflict remains", func() bool { return n.savedMemberFile().Reason == memberfile.Conflict })
		_, err := n.Put(t.Context(), "k", "v")
		checkErr(t, "put", err, ErrClusterConflict)
	})
}

// n3 is quarantined, and n1 fails. The cluster raises CORRUPT, but still makes backups.
func TestRestoreEndsCorruptAlarm(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, map[int]string{2: "lost"})
		c.makeLeader(1)
		n := c.nodes[1]
		mustPut(t, n, "lost")
		poll.Until(t, "the alarm is applied", c.nodes[2].hasMismatchAlarm)
		c.kill(0)
		poll.Until(t, "the cluster rejects writes", func() bool { return slices.Contains(n.Alarms(), consistency.NoMajorityAlarm()) })
		var file bytes.Buffer
		checkErr(t, "backup", n.Backup(t.Context(), &file), nil)
		dir := t.TempDir()
		succeeds[backup.Restored](t)(backup.Restore(dir, &file, backup.Plan{}))
		restored := open(t, dir)
		checkValue(t, restored, "lost", "value")
		mustPut(t, restored, "more")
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

func (n *Node) hasMismatchAlarm() bool {
	return slices.Contains(n.Alarms(), consistency.MismatchAlarm(n.id))
}

func (n *Node) isDisputed() bool { return n.path.CheckUndisputed() != nil }
