package backup

import (
	"errors"
	"fmt"
	"io/fs"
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
	// The revocation of these credentials can be among the lost entries.
	Credentials
	// Damage contains all damage, in the order in which it was found.
	Damage []error
	// Snapshot is the log index of the snapshot that was loaded. Last is the index of the last log
	// entry that was applied after the snapshot.
	Snapshot, Last uint64
	// Status is the recovered state.
	Status kv.Status
	// RenamedTo is the new name of the damaged directory. It is empty in the result of [Inspect].
	RenamedTo string
	// Plan describes the new cluster. It is the zero value in the result of [Inspect].
	Plan Plan
}

// Inspect returns what Salvage would recover from dir, without changing dir. There is one exception:
// it completes an earlier Salvage that was interrupted while it moved files.
func Inspect(dir string) (Salvaged, error) {
	s := salvage{fs: vfs.OS(), dir: filepath.Clean(dir)}
	return s.run(false)
}

// Salvage creates a new member from the readable data in dir. It is for a stopped member whose
// directory is damaged, if this member cannot copy the data from other members. It recovers the
// newest valid snapshot and the log up to the first damage. Later entries are lost, even if they
// were acknowledged to clients. As after [Restore], the result is a new cluster with one member,
// and its revision comes from the clock. The damaged directory is renamed, not deleted. As after
// [Recover], the new cluster and the old one detect each other as two histories.
//
// Salvage may be repeated after an interruption or a crash. [datadir.FinishReplace] completes an interrupted
// Salvage when the member starts.
func Salvage(dir string) (Salvaged, error) {
	s := salvage{fs: vfs.OS(), dir: filepath.Clean(dir)}
	done, err := s.run(true)
	return done, copyDirOwner(dir, err, done.RenamedTo)
}

// LoadDirectory returns the state that [Salvage] would recover, without changing dir. The caller must close it.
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
	var damaged *memberfile.CorruptError
	if s.done.Member, err = loadMember(o, s.dir); errors.As(err, &damaged) {
		s.damage(err)
	} else if err != nil {
		return err
	}
	snaps, err := snapshot.Open(o, filepath.Join(s.dir, "snap"), snapshot.Options{})
	if err != nil {
		return err
	}
	for _, err := range snaps.Damaged() {
		s.damage(err)
	}
	dir := filepath.Join(s.dir, "wal")
	if _, err := o.ReadDir(dir); errors.Is(err, fs.ErrNotExist) {
		s.damage(fmt.Errorf("log not found: %w", err))
		return s.load(snaps, nil)
	}
	damage, err := wal.TruncateDamaged(o, dir)
	if err != nil {
		return err
	}
	if damage != nil {
		s.damage(damage)
	}
	log, err := wal.Open(o, dir, wal.Options{Synchronous: true, Reserve: -1})
	if err != nil {
		return err
	}
	if damage == nil && log.State() == (wal.State{}) && log.LastIndex() == 0 {
		s.damage(errors.New("the log is empty")) // a member that started without its log has created an empty one
	}
	return errors.Join(s.load(snaps, log), log.Close())
}

func (s *salvage) damage(err error) { s.done.Damage = append(s.done.Damage, err) }

// load restores the state machine s.m from the newest valid snapshot, and then applies the log
// entries after the snapshot. It applies no entries if there is a gap between the snapshot and the
// log.
func (s *salvage) load(snaps *snapshot.Store, log *wal.Log) error {
	for _, meta := range snaps.List() {
		if s.done.Member.ClusterID != 0 && meta.Cluster != s.done.Member.ClusterID {
			s.damage(fmt.Errorf("snapshot %d belongs to another cluster", meta.Index))
			continue
		}
		if err := loadFrom(snaps, meta, s.m); err != nil {
			s.damage(fmt.Errorf("snapshot %d: %w", meta.Index, err))
			continue
		}
		s.done.Snapshot, s.done.Last = meta.Index, meta.Index
		if log != nil && meta.Index+1 >= log.FirstIndex() && meta.Index < log.LastIndex() {
			s.done.Last = log.LastIndex()
			if err := replay(s.m, meta, log, s.done.Last, func() {}); err != nil {
				return fmt.Errorf("cannot apply the log entries after snapshot %d: %w", meta.Index, err)
			}
		}
		s.done.Status = s.m.Status()
		s.done.Credentials = (&State{machine: s.m}).Credentials()
		for _, member := range s.m.Members() {
			if uint64(member.ID) != s.done.Member.ID {
				s.done.Others = append(s.done.Others, member)
			}
		}
		return nil
	}
	return fmt.Errorf("no valid snapshot; restore a backup with 'concord backup restore': %w",
		errors.Join(append(s.done.Damage, kv.ErrCorrupt)...))
}

func (s *salvage) replace() (err error) {
	name := s.done.Member.Name
	if name == "" {
		name = "n1"
	}
	if s.done.Plan, err = (Plan{Members: []kv.Member{{Name: name}}, Now: time.Now()}).withDefaults(); err != nil {
		return err
	}
	// The recovery is also recorded without other members, because the lost entries can have added some.
	next := memberfile.Recovery{ID: randomID(), Member: uint64(s.done.Plan.Members[0].ID), OldCluster: uint64(s.m.Cluster())}
	for _, other := range s.done.Others {
		next.Addrs = append(next.Addrs, other.PeerAddrs...)
	}
	branches, err := branchesAfter(s.fs, s.dir, s.done.Member.ID, s.m, next)
	if err != nil {
		return err
	}
	build := filepath.Join(s.dir, datadir.BuildingDir)
	if err := removeAll(s.fs, build); err != nil {
		return err
	}
	if s.done.Status, err = buildDataDir(s.fs, build, s.m, s.done.Plan); err == nil {
		err = memberfile.SaveBranches(s.fs, build, branches)
	}
	if err != nil {
		return errors.Join(err, removeAll(s.fs, build))
	}
	s.done.RenamedTo, err = datadir.Replace(s.fs, s.dir)
	return err
}
