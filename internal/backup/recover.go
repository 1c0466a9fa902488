package backup

import (
	"cmp"
	"errors"
	"fmt"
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
	// Credentials lists the credentials that the recovered cluster accepts. A revoked credential is
	// valid again if the log entry that revoked it was lost.
	Credentials
	// Status is the state of the new cluster.
	Status kv.Status
}

// Recover turns the stopped member in dir into a cluster with one member. It is for
// clusters that have permanently lost their majority.
//   - The member retains what [Inspect] reports. This includes entries that it does not know to be
//     committed, because they may have been acknowledged to clients.
//   - Keys, leases, settings, the cluster ID and the member ID do not change. The backup schedule
//     is paused.
//   - If members are removed or the log has lost entries, and now is not zero, the revision
//     increases as with [Plan].Now, because higher revisions may have been used. Otherwise, the
//     revision and the old revisions do not change.
//   - If members are removed or the log has lost entries, all logins end.
//   - All other members are removed and can join only as new members. Data that only the
//     lost members had is lost.
//
// The removed members can still form a majority of the old cluster. The recovery is therefore
// recorded in [memberfile.Branches], with which both sides detect each other. Recover may be
// repeated, also after a crash. It takes effect with a single durable write. Before this write, the
// member is unchanged. After it, [datadir.FinishRecovery] does the remaining steps, also at the
// start of the member.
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
	if err := datadir.FinishRecovery(fsys, dir); err != nil {
		return done, err
	}
	done.Member, err = memberfile.Load(fsys, dir)
	if err != nil {
		return done, err
	}
	if done.Member.ClusterID == 0 {
		return done, errors.New("the member does not belong to a cluster yet; start it without recovery")
	}
	// Check for a missing log before calling wal.Open, which would silently create an empty one. A
	// lost log would then look like the empty log of a member that has just joined.
	hasLog, err := wal.Exists(fsys, filepath.Join(dir, "wal"))
	if err != nil {
		return done, err
	}
	if !hasLog {
		return done, fmt.Errorf("the wal directory with the log is missing: %w", kv.ErrCorrupt)
	}
	log, err := openLogForCommit(fsys, dir)
	if err != nil {
		return done, err
	}
	r := recovery{fs: fsys, dir: dir, log: log, now: now, done: &done}
	if err := errors.Join(r.run(), log.Close()); err != nil {
		return done, err
	}
	if err := datadir.FinishRecovery(fsys, dir); err != nil {
		return done, fmt.Errorf("%w; the recovery has taken effect, and the next start of the member completes it", err)
	}
	return done, nil
}

// recovery contains the state for recovering one data directory.
type recovery struct {
	fs   vfs.FS
	dir  string
	log  *wal.Log
	now  time.Time
	done *Recovered
	// history is the member's on-disk history of changes. If a crash has left it incomplete, the
	// replay of the Raft log adds the missing records.
	history *journal.Journal
}

// run prepares the recovered state and makes it take effect. The order of its writes matters:
//
//  1. It records the recovery in branches.json. Otherwise, a crash could leave a recovered member
//     that does not detect the members of the old cluster. [memberfile.Branches.Completed] ignores
//     a record with removed members if step 3 does not follow.
//  2. It writes the snapshot to [datadir.RecoveryDir]. In the normal directory, a start could load
//     the snapshot although the recovery has failed.
//  3. It resets the log to this snapshot. The recovery takes effect with this write.
func (r *recovery) run() (err error) {
	m := machine.New(machine.Options{})
	defer m.Close()
	feed := m.OpenFeed()
	r.history = journal.New(r.fs, filepath.Join(r.dir, journal.DirName), feed, slog.New(slog.DiscardHandler))
	defer func() {
		if err != nil {
			feed.Discard() // the recovery has not taken effect, so the journal must not receive the waiting records
		}
		r.history.Close()
	}()
	choice, err := r.replay(m)
	if err != nil {
		return err
	}
	r.done.Uncommitted = choice.Last - choice.Commit
	lastTerm, err := r.log.Term(r.log.LastIndex())
	if err != nil {
		return err
	}
	now := int64(m.Status().Time)
	// Choose the position of the log entry that removes the other members: the next index, and a
	// higher term than this member has ever seen.
	at := wal.Position{Index: choice.Last + 1, Term: max(lastTerm, r.log.State().Term, choice.Snapshot.Term) + 1}
	if err := r.saveBranch(m, wal.Position{Index: choice.Last, Term: max(lastTerm, choice.Snapshot.Term)}); err != nil {
		return err
	}
	m.PauseBackups()
	if err := r.removeOtherMembers(m, machine.Position{Index: at.Index, Term: at.Term, Now: now}); err != nil {
		return err
	}
	if err := commitCluster(r.fs, filepath.Join(r.dir, datadir.RecoveryDir), r.log, m, at); err != nil {
		return err
	}
	r.done.Status = m.Status()
	r.done.Credentials = (&State{machine: m}).Credentials()
	return nil
}

// saveBranch records this disaster recovery in branches.json. If a removed member comes back, both
// sides can then detect that their logs have diverged. Scheduled backups need the record also
// without removed members, to start a new branch.
func (r *recovery) saveBranch(m *machine.Machine, last wal.Position) error {
	next := memberfile.Recovery{
		ID: randomID(), Member: r.done.Member.ID, LastTerm: last.Term, LastIndex: last.Index, UnixMilli: r.now.UnixMilli(),
	}
	for _, other := range m.Members() {
		if uint64(other.ID) != next.Member {
			next.Removed = append(next.Removed, uint64(other.ID))
			next.Addrs = append(next.Addrs, other.PeerAddrs...)
		}
	}
	b, err := branchesAfter(r.fs, r.dir, r.done.Member.ID, m, next)
	if err != nil {
		return err
	}
	return memberfile.SaveBranches(r.fs, r.dir, b)
}

// branchesAfter returns the list of disaster recoveries from branches.json, with next appended. The
// member ID self and the state machine m must be from before that recovery.
func branchesAfter(fsys vfs.FS, dir string, self uint64, m *machine.Machine, next memberfile.Recovery) (memberfile.Branches, error) {
	b, err := memberfile.LoadBranches(fsys, dir)
	// Treat a damaged file as empty.
	if _, damaged := errors.AsType[*memberfile.CorruptError](err); err != nil && !damaged {
		return b, err
	}
	b.Recoveries = append(b.Completed(self, func(id uint64) bool { return m.Removed(kv.MemberID(id)) }), next)
	return b, nil
}

// replay restores m from a snapshot and all entries that follow it.
func (r *recovery) replay(m *machine.Machine) (replica.Choice, error) {
	snaps, err := snapshot.Open(r.fs, filepath.Join(r.dir, "snap"), snapshot.Options{})
	if err != nil {
		return replica.Choice{}, err
	}
	data := stored{fs: r.fs, dir: r.dir, member: r.done.Member, snapshots: snaps, log: r.log}
	state, choice, err := data.choose(m, func(error) {})
	if err != nil {
		return choice, errors.Join(err, kv.ErrCorrupt)
	}
	if state == nil {
		return choice, kv.Errorf(kv.FailedPrecondition, "the member has not received any data yet; use the data directory of another member")
	}
	if err := state.replay(r.log, choice.Commit, r.history.Drain); err != nil {
		return choice, err
	}
	if err := r.history.DropUnapplied(); err != nil {
		return choice, fmt.Errorf("cannot update the history; to recover without it, delete the directory %s: %w", journal.DirName, err)
	}
	r.history.Sync()
	// Apply the remaining entries, but do not write them to the on-disk history yet. They may be
	// uncommitted, so a leader could still overwrite them if this recovery fails.
	return choice, state.replay(r.log, choice.Last, func() {})
}

// promotionOf returns the changes that make a member a voter.
func promotionOf(member kv.Member) (changes []machine.MemberChange) {
	if !member.Learner {
		return nil
	}
	// Clear NeverVote, because a member with this flag cannot be promoted. It does no harm that the
	// member sets the flag again at startup: it keeps its vote until another member can replace it.
	if member.NeverVote {
		changes = append(changes, machine.MemberChange{Op: machine.PlaceMember, Member: kv.Member{ID: member.ID, Zone: member.Zone}})
	}
	return append(changes, machine.MemberChange{Op: machine.PromoteMember, Member: kv.Member{ID: member.ID, Demoted: member.Demoted}})
}

// removeOtherMembers makes this member a voter and removes all others. It applies this change as
// one log entry at the given position.
func (r *recovery) removeOtherMembers(m *machine.Machine, at machine.Position) error {
	self := kv.MemberID(r.done.Member.ID)
	var promotion, removals []machine.MemberChange
	found := false
	for _, member := range m.Members() {
		if member.ID == self {
			found = true
			promotion = promotionOf(member)
			continue
		}
		r.done.Removed = append(r.done.Removed, member)
		removals = append(removals, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: member.ID}})
	}
	if !found {
		return kv.Errorf(kv.FailedPrecondition, "member %v is not in its own member list: it was removed or has not received any data yet; "+
			"use the data directory of another member", self)
	}
	old := m.Status().Revision
	next := old
	mayLackRevisions := len(r.done.Removed) > 0 || r.done.Member.LogLost
	if mayLackRevisions {
		// The old cluster may have reached a higher revision. Jump ahead, so that no revision
		// number is used twice.
		next = Plan{Now: r.now}.firstRevision(old)
		m.RecordLoss(next, cmp.Or(r.now, time.Now()))
		m.EndLogins() // the lost entries can have ended logins, which must not become valid again
	}
	author := &kv.Author{Interface: kv.InterfaceCluster, Message: "recovery from one member"}
	change := m.AppendMembersAuthor(machine.EncodeMembers(nil, append(promotion, removals...)...), nil, author)
	result := m.ApplyMembers(at, change)
	if err, failed := result.(error); failed {
		return err
	}
	if next > old {
		m.AdvanceRevision(next)
	}
	return nil
}
