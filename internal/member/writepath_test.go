package member

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// newTestPath returns a second write path of n. No comparison ends its quarantine.
func newTestPath(n *Node, conflict error) *writepath.Path {
	p := writepath.New(writepath.Host{
		ID: n.id, Done: n.done, Machine: n.machine, WAL: n.wal, Events: n.events, Log: n.log,
		Caller: n.Caller, Status: n.Status, Conflict: func() error { return conflict }, OnStop: func() {},
	})
	p.Attach(n.replica, 0)
	return p
}

func openReady(t *testing.T) *Node {
	n := open(t, t.TempDir())
	checkErr(t, "ready", n.Ready(t.Context()), nil)
	synctest.Wait() // for the writes of the start
	return n
}

func encodeNoChange(dst []byte) []byte { return machine.EncodeSettings(dst, machine.SettingsChange{}) }

const allExceptions = writepath.DuringConflict | writepath.ConflictChecked | writepath.DuringQuarantine | writepath.WithoutResources

// proposals returns one function for each kind of proposal.
func proposals(ctx context.Context, n *Node, p *writepath.Path) map[string]func(writepath.Exception) error {
	return map[string]func(writepath.Exception) error{
		"Propose": func(except writepath.Exception) error {
			_, err := p.Propose(ctx, writepath.Options{Except: except}, encodeNoChange)
			return err
		},
		"ProposeAsLeader": func(except writepath.Exception) error {
			_, err := p.ProposeAsLeader(ctx, n.Status().Term, encodeNoChange(nil), except)
			return err
		},
		"ProposeConfChange": func(except writepath.Exception) error {
			otherTerm := replica.ConfChange{Term: math.MaxUint64, Members: []replica.MemberChange{{Kind: replica.AddLearner, ID: 1}}}
			err := p.ProposeConfChange(ctx, otherTerm, except)
			if errors.Is(err, replica.ErrNotLeader) { // the change has reached the replica
				return nil
			}
			return err
		},
	}
}

func TestWritePathSkipsOnlyNamedChecks(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := openReady(t)
		quarantined := newTestPath(n, nil)
		quarantined.DiffersAt(1)
		for _, test := range []struct {
			path        *writepath.Path
			skippedBy   writepath.Exception
			write, read error
		}{
			{newTestPath(n, nil), 0, nil, nil},
			{newTestPath(n, ErrClusterConflict), writepath.DuringConflict | writepath.ConflictChecked, ErrClusterConflict, nil},
			{quarantined, writepath.DuringQuarantine, kv.ErrQuarantined, kv.ErrQuarantined},
		} {
			for name, propose := range proposals(t.Context(), n, test.path) {
				for except := range allExceptions + 1 {
					want := test.write
					if except&test.skippedBy != 0 {
						want = nil
					}
					before := n.wal.LastIndex()
					checkErr(t, fmt.Sprintf("%s with the exceptions %04b", name, except), propose(except), want)
					if want != nil && n.wal.LastIndex() != before {
						t.Errorf("%s has changed the log despite %v", name, want)
					}
				}
			}
			_, err := test.path.Write(t.Context(), encodeNoChange)
			checkErr(t, "Write", err, test.write)
			_, err = test.path.WriteObserved(t.Context(), observe.OpAuth, encodeNoChange)
			checkErr(t, "WriteObserved", err, test.write)
			checkErr(t, "Barrier", test.path.Barrier(t.Context(), kv.Eventual), test.read)
			checkErr(t, "DataBarrier", test.path.DataBarrier(t.Context(), kv.Strong), test.read)
		}
	})
}

func TestWritePathChecksResources(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := openReady(t)
		for name, propose := range proposals(t.Context(), n, n.path) {
			synctest.Wait()
			n.replica.SetFault(replica.FaultNoDirectory) // until the member next examines its directory
			checkErr(t, name, propose(allExceptions&^writepath.WithoutResources), kv.ErrNoLeader)
			checkErr(t, name+" with the exception", propose(writepath.WithoutResources), nil)
		}
	})
}

func TestWritePathAlwaysChecksLevel(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := openReady(t)
		unknown := func(dst []byte) []byte { return append(dst, 250, 0) }
		_, err := n.path.Propose(t.Context(), writepath.Options{Except: allExceptions}, unknown)
		checkErr(t, "Propose", err, kv.ErrUnsupported)
		_, err = n.path.ProposeAsLeader(t.Context(), n.Status().Term, unknown(nil), allExceptions)
		checkErr(t, "ProposeAsLeader", err, kv.ErrUnsupported)
	})
}

func TestWritePathWithholdsResultAfterDifference(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		p := newTestPath(openReady(t), nil)
		time.AfterFunc(time.Millisecond, func() { p.DiffersAt(1) })
		_, err := p.Propose(t.Context(), writepath.Options{Delay: renewalDelay}, encodeNoChange)
		checkErr(t, "pending proposal", err, kv.ErrUnavailable)
	})
}

func TestWritePathReadsNoDisputedData(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := openReady(t)
		_, err := n.SetAlarm(t.Context(), consistency.NoMajorityAlarm(), true)
		checkErr(t, "raise the alarm", err, nil)
		checkErr(t, "Barrier", n.path.Barrier(t.Context(), kv.Strong), nil)
		checkErr(t, "DataBarrier", n.path.DataBarrier(t.Context(), kv.Strong), kv.ErrCorrupt)
	})
}

func TestWritePathExceptionsOfRequests(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n, ctx := openReady(t), t.Context()
		lease, err := n.Grant(ctx, kv.Grant{TTL: time.Minute})
		checkErr(t, "grant", err, nil)
		n.conflicts.change(func() { n.conflicts.recorded = true })

		_, err = n.Put(ctx, "a", "1")
		checkErr(t, "put", err, ErrClusterConflict)
		_, err = kv.Put(ctx, n, "a", make([]byte, machine.DirectBytes+1))
		checkErr(t, "large put", err, ErrClusterConflict)
		_, err = n.Grant(ctx, kv.Grant{TTL: time.Minute})
		checkErr(t, "grant", err, ErrClusterConflict)
		_, err = n.Revoke(ctx, lease.ID)
		checkErr(t, "revoke", err, ErrClusterConflict)

		_, err = n.KeepAlive(ctx, lease.ID)
		checkErr(t, "renew", err, nil)
		_, err = n.keepAliveMany(ctx, []kv.LeaseID{lease.ID})
		checkErr(t, "renew many", err, nil)
		_, err = n.SetAlarm(ctx, consistency.NoMajorityAlarm(), false)
		checkErr(t, "clear an alarm", err, nil)
		_, err = leader{n}.ProposeAsLeader(ctx, n.Status().Term, encodeNoChange(nil))
		checkErr(t, "task of the leader", err, nil)
	})
}
