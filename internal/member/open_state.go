package member

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/watch"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// snapshotStore gives the replica access to the snapshot files. It refuses to send a snapshot to
// another member while this member's data may be wrong.
type snapshotStore struct {
	*snapshot.Store
	node *Node
}

func (s snapshotStore) Open(index uint64) (io.ReadCloser, error) { return s.Store.Open(index) }

func (s snapshotStore) SendTo(index uint64, w io.Writer) error {
	return s.Store.SendTo(index, undisputedWriter{to: w, node: s.node})
}

// undisputedWriter aborts the sending of a snapshot as soon as this member's data may be wrong.
// Otherwise the wrong data could spread to a majority of the members. The members with the correct
// data would then be quarantined.
type undisputedWriter struct {
	to   io.Writer
	node *Node
}

func (w undisputedWriter) Write(p []byte) (int, error) {
	if err := w.node.path.CheckCopyable(w.node.comparison.FoundNoMajority()); err != nil {
		return 0, err
	}
	return w.to.Write(p)
}

// observedLog reports the writes of the log to observers.
type observedLog struct {
	*wal.Log
	node *Node
}

func (l observedLog) Append(batches ...wal.Batch) error {
	return l.node.events.AppendLog(l.Log, batches)
}

// openState opens the snapshots and the Raft log, restores the state machine, and creates the
// components of the Node, such as the replica and the journal. It starts no background loop.
func (n *Node) openState(id memberfile.File) (err error) {
	files, dir := n.cfg.Hooks.Files, n.cfg.Dir
	n.id = kv.MemberID(id.ID)
	n.memberFile.file = id
	if n.snapshots, err = snapshot.Open(files, filepath.Join(dir, "snap"), snapshot.Options{}); err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}
	if n.wal, err = n.openLog(); err != nil {
		return n.corruptionError(fmt.Errorf("open log: %w", err))
	}
	n.onClose("log", n.wal.Close)
	n.openMachine()
	n.memory = memlimit.New(n.cfg.MemoryLimit, n.machine.MemoryBytes, n.heapBytes)
	n.watches = watch.NewSet(watchHost{node: n}, n.machine, &n.events.Hub)
	n.path = n.newPath()
	n.Access = n.newAccess()
	var m replica.Machine = n.machine
	if n.cfg.Hooks.WrapMachine != nil {
		m = n.cfg.Hooks.WrapMachine(m)
	}
	n.journal = journaling.New(n.journalHost(), n.machine)
	n.timeline = newTimeline(n.journal.Wrap(m), n.machine, func() uint64 { return n.replica.Term() }, n.path.CaughtUp)
	cfg := replica.Config{
		ID: id.ID, Cluster: id.ClusterID, Log: observedLog{Log: n.wal, node: n}, Snapshots: snapshotStore{Store: n.snapshots, node: n},
		Machine: n.events.WrapMachine(n.id, n.timeline, n.machine, n.wal.LastIndex()), StateBytes: n.machine.MemoryBytes,
		Options: replica.Options{
			HeartbeatInterval: n.cfg.Heartbeat, ElectionTimeout: n.cfg.ElectionTimeout,
			SnapshotBytes: n.cfg.SnapshotBytes, MaxCommandBytes: n.maxCommandBytes(), LogHold: &n.logHold,
			ReadLease: id.ReadLease, UncheckedRemovals: n.cfg.OperatorManaged, OnlyKeepsTime: machine.OnlyKeepsTime,
		},
		DiskSpace: func() (size, free int64) { return stats.DiskSpace(dir) },
		Now:       n.cfg.Hooks.Now, Wall: n.wallClock, Logger: n.log, LostIndex: id.LostIndex,
		Observer: n.events.WrapObserver(n.replicaObserver()), EntryTimes: n.events.Times,
	}
	if n.transport != nil {
		cfg.Transport = n.transport
		cfg.Options.JumboFrames = contacts.HasJumboFrames()
		cfg.Receiving = func(from uint64) bool {
			_, _, copying := n.replica.Receiving()
			return copying || n.transport.Receiving(from, 2*n.cfg.ElectionTimeout)
		}
		cfg.AwaitsRest = n.transport.AwaitsRest
	}
	if n.transport != nil && n.cfg.Hooks.WrapTransport != nil {
		cfg.Transport = n.cfg.Hooks.WrapTransport(n.transport)
	}
	if n.transport != nil && !n.cfg.OperatorManaged {
		cfg.Rank = func(voter uint64) int { return n.Rank(voter) } // the membership needs the replica, so it does not exist yet
	}
	if n.replica, err = replica.New(cfg); err != nil {
		return n.restoreError(id, err)
	}
	n.path.Attach(n.replica, n.replica.Status().Commit)
	n.machine.LimitRestore() // all further snapshots come from a leader
	// Check for lost log entries before registering journal.Close. Closing the journal could change
	// the files that prove the loss.
	if err := n.checkJournal(); err != nil {
		return err
	}
	n.onClose("journal", n.journal.Close)
	n.events.OnTiming(n.replica.SetTiming)
	n.Reporter = n.newReporter(kv.ClusterID(id.ClusterID))
	n.removal = n.newRemoval()
	n.Membership = n.newMembership()
	n.Backups = n.newBackupHost()
	n.rules = n.newRulesHost()
	n.Keys = n.newKeyHost()
	n.doctor = n.newDoctor()
	n.comparison = n.newComparison()
	if err := n.checkSecret(); err != nil {
		return err
	}
	if err := n.openContacts(id); err != nil {
		return err
	}
	n.healing = n.newHealing()
	return nil
}

// openMachine creates the empty state machine. The log and the snapshots must be open.
func (n *Node) openMachine() {
	n.machine = machine.New(machine.Options{
		ProgramLevel: n.cfg.level(), Prefix: n.cfg.RegistryPrefix, MemoryLimit: n.cfg.MemoryLimit, Await: awaitViews,
	})
	n.onClose("machine", func() error { n.machine.Close(); return nil })
	if n.startsWithLeaderSnapshot() {
		n.machine.LimitRestore()
	}
}

func (n *Node) replicaObserver() replica.Observer {
	o := n.counters.Observer()
	count := o.SnapshotTaken
	o.SnapshotTaken = func(m snapshot.Meta, took time.Duration, err error) {
		count(m, took, err)
		n.attempts.Record("the creation of snapshots", err)
	}
	return o
}

// startsWithLeaderSnapshot reports whether the newest snapshot may have come from a leader. If so,
// it may be too large for this member, and loading it must respect the memory limit.
func (n *Node) startsWithLeaderSnapshot() bool {
	all := n.snapshots.List()
	if n.transport == nil || len(all) == 0 {
		return false
	}
	newest := all[0].Index
	// Find out whether the newest snapshot came from a leader. Such a snapshot replaces the whole
	// log, so the log starts directly after it. After a local snapshot, the log still contains
	// older entries.
	replacedLog := newest+1 == n.wal.FirstIndex()
	term, err := n.wal.Term(newest)
	isInLog := err == nil && term == all[0].Term
	return replacedLog || !isInLog
}

// checkJournal returns an error if the change history on disk is ahead of the Raft log. This proves
// that the log has lost entries. Call it after loading the snapshot, and before applying any log
// entry.
func (n *Node) checkJournal() error {
	state := n.machine.Status()
	end, err := replica.LastTime(n.wal, replica.SnapshotMeta{Index: uint64(state.Applied), Time: int64(state.Time)}, n.wal.LastIndex())
	if err != nil {
		return n.corruptionError(err)
	}
	dir := filepath.Join(n.cfg.Dir, journal.DirName)
	if err := journal.CheckFit(n.cfg.Hooks.Files, dir, n.machine.History().ID, kv.Time(end)); err != nil {
		return n.dataLossError(err)
	}
	return nil
}

// awaitViews waits up to 20 seconds until closed reports that all read-only views of the old store
// are closed. A running snapshot or backup holds such a view.
func awaitViews(closed func() bool) {
	for end := time.Now().Add(20 * time.Second); !closed() && time.Now().Before(end); {
		<-time.After(10 * time.Millisecond)
	}
}

// restoreError explains why the replica could not restore the state.
func (n *Node) restoreError(id memberfile.File, err error) error {
	if _, lost := errors.AsType[*replica.MismatchError](err); lost {
		return n.dataLossError(err)
	}
	if errors.Is(err, replica.ErrOtherCluster) {
		// The files belong to another cluster. Do not return a DamageError, because the member
		// could then discard these files automatically to get a new copy of the data.
		return kv.Errorf(kv.DataLoss, "%w, but member.json belongs to cluster %x: one of them was copied from another directory",
			err, id.ClusterID)
	}
	return n.corruptionError(fmt.Errorf("cannot restore the state from disk: %w", err))
}
