package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// Recovered is the result of [Recover].
type Recovered struct {
	Member memberfile.File
	// Removed are the members that were removed.
	Removed []kv.Member
	// Uncommitted is the number of log entries that were not known to be committed before the
	// recovery. The recovery commits them.
	Uncommitted uint64
	// Credentials is as in [Salvaged].
	Credentials
	// Status is the state of the new cluster.
	Status kv.Status
}

// Recover turns the stopped member in dir into a cluster with one member. It is for
// clusters that have permanently lost their majority.
//   - The member retains its whole log, including entries that it does not know to be
//     committed, because they may have been acknowledged to clients.
//   - Keys, leases, settings, the cluster ID and the member ID do not change. The backup schedule is paused.
//   - If members are removed and now is not zero, the revision increases as with [Plan].Now, because
//     they may have used higher revisions. Otherwise, the revision and the old revisions do not change.
//   - All other members are removed and can join only as new members. Data that only the
//     lost members had is lost.
//
// The removed members can still form a majority of the old cluster. The recovery is therefore recorded in
// [memberfile.Branches], with which both sides detect each other. Recover may be repeated, also after a crash.
// A single durable write completes the recovery; before this write, the member is
// unchanged.
func Recover(dir string, now time.Time) (Recovered, error) {
	done, err := recoverFrom(vfs.OS(), dir, now)
	return done, copyDirOwner(dir, err, "")
}

// Started reports whether dir contains a member that belongs to a cluster.
func Started(dir string) (bool, error) {
	f, err := memberfile.Load(vfs.OS(), dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return f.ClusterID != 0, err
}

// ClusterOf returns the cluster of the member in dir, or 0 if it is unknown.
func ClusterOf(dir string) kv.ClusterID {
	f, _ := memberfile.Load(vfs.OS(), dir)
	return kv.ClusterID(f.ClusterID)
}

func recoverFrom(fsys vfs.FS, dir string, now time.Time) (done Recovered, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot recover the member in %s: %w", dir, err)
		}
	}()
	unlock, err := lock(fsys, dir, true)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	if _, err := datadir.FinishReplace(fsys, dir); err != nil {
		return done, err
	}
	if done.Member, err = memberfile.Load(fsys, dir); err != nil {
		return done, err
	}
	if done.Member.ClusterID == 0 {
		return done, errors.New("the member does not belong to a cluster yet; start it without recovery")
	}
	// The log will contain only one record, so a small segment is enough.
	log, err := wal.Open(fsys, filepath.Join(dir, "wal"), wal.Options{Synchronous: true, SegmentSize: 1 << 20, Reserve: -1})
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	r := recovery{fs: fsys, dir: dir, log: log, now: now, done: &done}
	if err := r.finishPending(); err != nil { // an interrupted earlier recovery
		return done, err
	}
	return done, r.run()
}

// recovery contains the state for recovering one data directory. The recovery writes a new
// snapshot, which a member must not load before the Raft log is reset to the snapshot's index.
// Until that reset, the snapshot therefore stays in a temporary directory (see tempDir).
type recovery struct {
	fs   vfs.FS
	dir  string
	log  *wal.Log
	now  time.Time
	done *Recovered
	// history receives the records that a crash has kept from the journal.
	history *journal.Journal
}

func (r *recovery) tempDir() string { return filepath.Join(r.dir, "recover") }

// finishPending completes an earlier recovery that a crash has interrupted. That recovery may have
// left a snapshot in the temporary directory. If the Raft log was already reset to this snapshot,
// finishPending copies the snapshot to the member's snapshot directory. It then removes the
// temporary directory.
func (r *recovery) finishPending() error {
	_, err := r.fs.ReadDir(r.tempDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	store, err := snapshot.Open(r.fs, r.tempDir(), snapshot.Options{})
	if err != nil {
		return err
	}
	mark := r.log.Snapshot()
	for _, m := range store.List() {
		if m.Index != mark.Index || m.Term != mark.Term || r.log.LastIndex() < m.Index {
			continue
		}
		if err := r.copySnapshot(store, m.Index); err != nil {
			return err
		}
	}
	if err := removeAll(r.fs, r.tempDir()); err != nil {
		return err
	}
	return r.fs.SyncDir(r.dir)
}

func (r *recovery) copySnapshot(from *snapshot.Store, index uint64) error {
	snaps, err := snapshot.Open(r.fs, filepath.Join(r.dir, "snap"), snapshot.Options{})
	if err != nil {
		return err
	}
	out, in := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		err := from.SendTo(index, in)
		in.CloseWithError(err)
		sent <- err
	}()
	_, err = snaps.Receive(out)
	out.CloseWithError(err)
	return errors.Join(err, <-sent)
}

func (r *recovery) run() (err error) {
	m := machine.New(machine.Options{})
	defer m.Close()
	feed := m.OpenFeed()
	r.history = journal.New(r.fs, filepath.Join(r.dir, journal.DirName), feed, slog.New(slog.DiscardHandler))
	defer func() {
		if err != nil {
			feed.Discard() // the members were not removed
		}
		r.history.Close()
	}()
	now, err := r.replay(m)
	if err != nil {
		return err
	}
	if err := r.history.DropUnapplied(); err != nil {
		return fmt.Errorf("cannot update the history; to recover without it, delete the directory %s: %w", journal.DirName, err)
	}
	r.history.Sync()
	last, state := r.log.LastIndex(), r.log.State()
	if last > state.Commit {
		r.done.Uncommitted = last - state.Commit
	}
	term, err := r.log.Term(last)
	if err != nil {
		return err
	}
	at := wal.Position{Index: last + 1, Term: max(term, state.Term) + 1}
	if err := r.saveBranch(m); err != nil {
		return err
	}
	m.PauseBackups()
	if err := r.removeOtherMembers(m, machine.Position{Index: at.Index, Term: at.Term, Now: now}); err != nil {
		return err
	}
	meta, err := replica.BootstrapSnapshot(r.done.Member.ClusterID, []uint64{r.done.Member.ID})
	if err != nil {
		return err
	}
	r.done.Status = m.Status()
	r.done.Credentials = (&State{machine: m}).Credentials()
	meta.Index, meta.Term, meta.Time, meta.Hash = at.Index, at.Term, int64(r.done.Status.Time), r.done.Status.Hash
	store, err := snapshot.Open(r.fs, r.tempDir(), snapshot.Options{})
	if err != nil {
		return err
	}
	write, release := m.Snapshot()
	defer release()
	if _, err := store.Create(meta, write); err != nil {
		return err
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	// This write completes the recovery.
	if err := r.log.Append(wal.Batch{State: wal.State{Term: at.Term, Commit: at.Index}, Snapshot: at, Reset: true}); err != nil {
		return err
	}
	return r.finishPending()
}

// saveBranch records the start of a new history, if the cluster has other members.
func (r *recovery) saveBranch(m *machine.Machine) error {
	next := memberfile.Recovery{ID: randomID(), Member: r.done.Member.ID}
	for _, other := range m.Members() {
		if uint64(other.ID) != next.Member {
			next.Removed, next.Addrs = append(next.Removed, uint64(other.ID)), append(next.Addrs, other.PeerAddrs...)
		}
	}
	if len(next.Removed) == 0 {
		return nil
	}
	b, err := branchesAfter(r.fs, r.dir, r.done.Member.ID, m, next)
	if err != nil {
		return err
	}
	return memberfile.SaveBranches(r.fs, r.dir, b)
}

// branchesAfter returns the branches in dir with one more recovery. self and m are the member ID and the state before it.
func branchesAfter(fsys vfs.FS, dir string, self uint64, m *machine.Machine, next memberfile.Recovery) (memberfile.Branches, error) {
	b, err := memberfile.LoadBranches(fsys, dir)
	if _, damaged := errors.AsType[*memberfile.CorruptError](err); err != nil && !damaged {
		return b, err
	}
	b.Recoveries = append(b.Completed(self, func(id uint64) bool { return m.Removed(kv.MemberID(id)) }), next)
	return b, nil
}

// replay restores m from the newest valid snapshot and the whole log, and returns the cluster time
// of the last entry.
func (r *recovery) replay(m *machine.Machine) (now int64, err error) {
	snaps, err := snapshot.Open(r.fs, filepath.Join(r.dir, "snap"), snapshot.Options{})
	if err != nil {
		return 0, err
	}
	var failed error
	for _, meta := range snaps.List() {
		if meta.Index+1 < r.log.FirstIndex() || meta.Index > r.log.LastIndex() {
			continue
		}
		if err := loadFrom(snaps, meta, m); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		if err := replay(m, meta, r.log, r.log.LastIndex(), r.history.Drain); err != nil {
			return 0, fmt.Errorf("cannot apply the log entries after snapshot %d: %w", meta.Index, err)
		}
		return int64(m.Status().Time), nil
	}
	return 0, fmt.Errorf("no valid snapshot in the index range of the log, %d to %d: %w",
		r.log.FirstIndex(), r.log.LastIndex(), errors.Join(failed, kv.ErrCorrupt))
}

// removeOtherMembers also skips the revisions that these members may have used.
func (r *recovery) removeOtherMembers(m *machine.Machine, at machine.Position) error {
	self := kv.MemberID(r.done.Member.ID)
	var changes, first []machine.MemberChange
	found := false
	for _, member := range m.Members() {
		switch {
		case member.ID != self:
			r.done.Removed = append(r.done.Removed, member)
			changes = append(changes, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: member.ID}})
			continue
		case member.Learner:
			if member.NeverVote { // the member sets it again at its start, and votes until another member can take the vote
				first = []machine.MemberChange{{Op: machine.PlaceMember, Member: kv.Member{ID: self, Zone: member.Zone}}}
			}
			first = append(first, machine.MemberChange{Op: machine.PromoteMember, Member: kv.Member{ID: self, Demoted: member.Demoted}})
		}
		found = true
	}
	if !found {
		return kv.Errorf(kv.FailedPrecondition, "member %v is not in its own member list: it was removed or has not received any data yet; "+
			"use the data directory of another member", self)
	}
	old := m.Status().Revision
	next := old
	if len(r.done.Removed) > 0 {
		next = Plan{Now: r.now}.firstRevision(old)
		m.RecordLoss(next, cmp.Or(r.now, time.Now()))
	}
	author := &kv.Author{Interface: kv.InterfaceCluster, Message: "recovery from one member"}
	change := m.AppendMembersAuthor(machine.EncodeMembers(nil, append(first, changes...)...), nil, author)
	if err, failed := m.ApplyMembers(at, change).(error); failed {
		return err
	}
	if next > old {
		m.AdvanceRevision(next)
	}
	return nil
}
