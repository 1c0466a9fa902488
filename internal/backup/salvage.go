package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// Salvaged is the result of [Inspect] and [Salvage].
type Salvaged struct {
	// Member contains the fields that could be read from the member file in the damaged directory.
	Member memberfile.File
	// Others are the other members of the damaged member's cluster.
	Others []kv.Member
	// Credentials describes the credentials in the recovered state. If the log entry that revoked a
	// credential was lost, that credential is valid again.
	Credentials
	// Damage contains all damage, in the order in which it was found.
	Damage []error
	// Snapshot is the log index of the snapshot that was loaded. Last is the index of the last log
	// entry that was applied after the snapshot.
	Snapshot, Last uint64
	// Term is the term of the entry Last. Of two members, the one with the higher Term, and then
	// with the higher Last, has all committed entries that the other one has.
	Term uint64
	// LastWrite is the leader's time of the last retained entry. It is zero below feature level 2.
	LastWrite time.Time
	// Schedule is the backup schedule in the recovered state.
	Schedule kv.StoredBackupSchedule
	// Status is the recovered state.
	Status kv.Status
	// RenamedTo is the new name of the damaged directory. It is empty in the result of [Inspect].
	RenamedTo string
	// Plan describes the new cluster. It is the zero value in the result of [Inspect].
	Plan Plan
}

// Inspect is a dry run of [Recover], or of [Salvage] if dir is damaged. The only change that it can
// make is to finish moving the files of an interrupted Salvage.
func Inspect(dir string) (Salvaged, error) {
	s := salvage{fs: vfs.OS(), dir: filepath.Clean(dir)}
	return s.run(false)
}

// Salvage creates a new member from the readable data in dir. It is for a stopped member whose
// directory is damaged, if this member cannot copy the data from other members. It recovers the
// newest valid snapshot and the entries after it, up to the first one that is missing. Later
// entries are lost, even if they were acknowledged to clients. As after [Restore], the result is a
// new cluster with one member, and its revision comes from the clock. The damaged directory is
// renamed, not deleted. As after [Recover], the new cluster and the old one detect each other as
// two histories.
//
// Salvage may be repeated after an interruption or a crash. [datadir.FinishReplace] completes an
// interrupted Salvage when the member starts.
func Salvage(dir string) (Salvaged, error) {
	s := salvage{fs: vfs.OS(), dir: filepath.Clean(dir)}
	done, err := s.run(true)
	return done, copyDirOwner(dir, err, done.RenamedTo)
}

// LoadDirectory returns the state that [Salvage] would recover, without changing dir. The caller
// must close it.
func LoadDirectory(dir string) (*State, Salvaged, error) {
	s := salvage{fs: vfs.OS(), dir: filepath.Clean(dir), m: machine.New(machine.Options{})}
	if err := s.read(); err != nil {
		s.m.Close()
		return nil, s.done, fmt.Errorf("recover %s: %w", s.dir, err)
	}
	return &State{machine: s.m}, s.done, nil
}

// salvage is the recovery of one directory.
type salvage struct {
	fs   vfs.FS
	dir  string
	m    *machine.Machine
	done Salvaged
}

// run recovers the state from the readable files of the data directory. If replace is true, it also
// creates a new cluster from that state. The new cluster's data replaces the content of the
// directory.
func (s *salvage) run(replace bool) (_ Salvaged, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("recover %s: %w", s.dir, err)
		}
	}()
	unlock, err := lock(s.fs, s.dir, replace)
	if err != nil {
		return s.done, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	if _, err := datadir.FinishReplace(s.fs, s.dir); err != nil {
		return s.done, err
	}
	s.m = machine.New(machine.Options{})
	defer s.m.Close()
	if err := s.read(); err != nil || !replace {
		return s.done, err
	}
	return s.done, s.replace()
}

// read restores the state machine s.m from all readable files, without changing them.
func (s *salvage) read() (err error) {
	o := newOverlay(s.fs)
	defer func() { err = errors.Join(err, o.close()) }()
	if err := datadir.FinishRecovery(o, s.dir); err != nil {
		return err
	}
	s.done.Member, _, err = inspectIdentity(o, s.dir, s.damage)
	if err != nil {
		return err
	}
	snaps, err := snapshot.Open(o, filepath.Join(s.dir, "snap"), snapshot.Options{})
	if err != nil {
		return err
	}
	for _, err := range snaps.Damaged() {
		s.damage(err)
	}
	if err := s.load(o, snaps); err != nil {
		return err
	}
	s.done.Status = s.m.Status()
	s.done.Last = uint64(s.done.Status.Applied)
	if wall := s.m.Wall(); wall != 0 {
		s.done.LastWrite = time.UnixMilli(wall)
	}
	s.done.Schedule = s.m.BackupSchedule()
	s.done.Credentials = (&State{machine: s.m}).Credentials()
	for _, member := range s.m.Members() {
		if uint64(member.ID) != s.done.Member.ID {
			s.done.Others = append(s.done.Others, member)
		}
	}
	return nil
}

func (s *salvage) damage(err error) { s.done.Damage = append(s.done.Damage, err) }

// load restores the state machine s.m from a snapshot and the log entries that follow it.
func (s *salvage) load(o *overlay, snaps *snapshot.Store) (err error) {
	dir := filepath.Join(s.dir, "wal")
	logDamage, err := wal.TruncateDamaged(o, dir)
	if err != nil {
		return err
	}
	if logDamage != nil {
		s.damage(logDamage)
	}
	log, err := wal.Open(o, dir, wal.Options{Synchronous: true, Reserve: -1})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	data := stored{fs: o, dir: s.dir, member: s.done.Member, snapshots: snaps, log: log}
	state, choice, mismatch := data.choose(s.m, s.damage)
	if mismatch != nil && logDamage == nil { // after damage in the log, the mismatch is only a result of the truncation
		s.damage(mismatch)
	}
	if state == nil {
		return fmt.Errorf("no valid snapshot; restore a backup with 'concord backup restore': %w",
			errors.Join(append(s.done.Damage, kv.ErrCorrupt)...))
	}
	s.done.Snapshot = choice.Snapshot.Index
	defer func() { s.done.Term = state.Term() }()
	hasGap := choice.Snapshot.Index+1 < log.FirstIndex()
	if logDamage == nil && !hasGap {
		return state.replay(log, choice.Last, func() {})
	}
	// The opened log omits the entries before its first index and after any damage. Some may still
	// be intact, so read the files directly.
	entries, err := wal.EntriesAfter(s.fs, dir, wal.Position{Index: choice.Snapshot.Index, Term: choice.Snapshot.Term})
	if err != nil {
		return err
	}
	return state.Apply(entries...)
}

// replace builds the data files of a new cluster from the recovered state machine s.m, and puts
// them in the place of the damaged files.
func (s *salvage) replace() (err error) {
	name := s.done.Member.Name
	if name == "" {
		name = "n1"
	}
	s.done.Plan, err = Plan{Members: []kv.Member{{Name: name}}, Now: time.Now()}.withDefaults()
	if err != nil {
		return err
	}
	// Always record that a disaster recovery has happened, even if this member seems to have no
	// peers. Peers may still exist, because the log entries that added them may be lost.
	next := memberfile.Recovery{ID: randomID(), Member: uint64(s.done.Plan.Members[0].ID), OldCluster: uint64(s.m.Cluster())}
	for _, other := range s.done.Others {
		next.Addrs = append(next.Addrs, other.PeerAddrs...)
	}
	branches, err := branchesAfter(s.fs, s.dir, s.done.Member.ID, s.m, next)
	if err != nil {
		return err
	}
	build := filepath.Join(s.dir, datadir.BuildingDir)
	if err := datadir.RemoveAll(s.fs, build); err != nil {
		return err
	}
	s.done.Status, err = buildDataDir(s.fs, build, s.m, s.done.Plan)
	if err == nil {
		err = memberfile.SaveBranches(s.fs, build, branches)
	}
	if err != nil {
		return errors.Join(err, datadir.RemoveAll(s.fs, build))
	}
	s.done.RenamedTo, err = datadir.Replace(s.fs, s.dir)
	return err
}
