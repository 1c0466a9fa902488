package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// Report is the result of [Check].
type Report struct {
	Member memberfile.File
	// Snapshots are all snapshots with a readable header, newest first.
	Snapshots []SnapshotReport
	Log       wal.Report
	// From is the index of the snapshot that the check has loaded before it replayed the log.
	From uint64
	// Status is the state after the last entry that is known to be committed: applied index,
	// revision, hash and keys. It is zero if there is no valid snapshot.
	Status kv.Status
	// Damage contains all damage, in the order in which Check found it.
	Damage []error
	// Journal is the result of checking the journal (the record of changes on disk). A member can
	// start even if these files are damaged.
	Journal journal.Report
}

// SnapshotReport is the result of checking one snapshot.
type SnapshotReport struct {
	snapshot.Meta
	Err error
}

// DamageError describes damage in a data directory and what the operator can do.
type DamageError struct {
	Err error
	// Next is a sentence that tells the operator what to do about the damage.
	Next string
}

// Error returns the damage and the next step.
func (e *DamageError) Error() string { return e.Err.Error() + "; " + e.Next }

// Unwrap returns the damage.
func (e *DamageError) Unwrap() error { return e.Err }

const (
	nextRejoin = "if the cluster has other members, " +
		"add --rejoin to this one, or 'rejoin: true' to its settings file, and start it to copy the data from them; " +
		"a single member needs a backup: 'concord backup restore FILE --data-dir NEW-DIRECTORY'; " +
		"without a backup, 'concord cluster recover DIRECTORY' shows which data can be recovered"
	nextSnapshot = "the member can start without it, from another snapshot and the log, and will write a new one later"
)

var errContradicted = errors.New("contradicts the log; the member removes it when it starts")

// Check verifies all files in the data directory of a stopped member and replays the log from the
// snapshot that a start would load. It changes nothing. The returned error is the first damage
// found, and the report contains all damage. Check needs as much memory as the member.
func Check(dir string) (r Report, err error) {
	fsys := vfs.OS()
	unlock, err := lock(fsys, dir, false)
	if errors.Is(err, ErrInUse) {
		err = fmt.Errorf("%w, or check a backup with 'concord backup verify'", err)
	}
	if err != nil {
		return r, fmt.Errorf("check %s: %w", dir, err)
	}
	defer func() { err = errors.Join(err, unlock()) }()
	names, _ := fsys.ReadDir(dir) // lock has already read the directory
	if slices.Contains(names, datadir.CompleteDir) || slices.Contains(names, datadir.InstallingDir) {
		return r, kv.Errorf(kv.FailedPrecondition, "check %s: a replacement of the data was interrupted before all files were moved; "+
			"start the member, or run 'concord cluster recover %[1]s'", dir)
	}
	o := newOverlay(fsys)
	defer func() { err = errors.Join(err, o.close()) }()
	c := checker{fs: o, dir: dir, report: &r}
	if err := c.run(); err != nil {
		return r, fmt.Errorf("check %s: %w", dir, err)
	}
	r.Journal, err = journal.Check(fsys, filepath.Join(dir, journal.DirName))
	if err != nil {
		return r, fmt.Errorf("check the journal in %s: %w", dir, err)
	}
	if len(r.Damage) > 0 {
		return r, fmt.Errorf("check %s: %w", dir, r.Damage[0])
	}
	return r, nil
}

// lock locks a data directory, and returns a function that unlocks it. It fails if a member is
// running there.
func lock(fsys vfs.FS, dir string, create bool) (func() error, error) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	// Skip the locking if there is no lock file and none should be created. No member can be using
	// such a directory.
	if !create && !slices.Contains(names, "LOCK") {
		return func() error { return nil }, nil
	}
	l, err := fsys.Lock(filepath.Join(dir, "LOCK"))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, kv.Errorf(kv.FailedPrecondition, "the member is running: %w; stop it first", err)
	}
	if err != nil {
		return nil, err
	}
	return l.Close, nil
}

// checker checks one data directory. It writes only to an [overlay] in memory, so the directory
// does not change.
type checker struct {
	fs     *overlay
	dir    string
	report *Report
}

// damage adds err to the report as damage. next tells the operator what to do about it.
func (c *checker) damage(err error, next string) {
	if next == nextRejoin { // the member cannot start, so an earlier nextSnapshot is no longer true
		for _, earlier := range c.report.Damage {
			if d, ok := errors.AsType[*DamageError](earlier); ok {
				d.Next = nextRejoin
			}
		}
	}
	c.report.Damage = append(c.report.Damage, &DamageError{Err: err, Next: next})
}

// run checks the data directory. It adds damage to the report, and returns all other errors.
func (c *checker) run() error {
	if err := datadir.FinishRecovery(c.fs, c.dir); err != nil {
		return err
	}
	member, state, err := inspectIdentity(c.fs, c.dir, func(err error) { c.damage(err, nextRejoin) })
	c.report.Member = member
	if err != nil {
		return err
	}
	if state == start.New || state == start.Joining {
		return nil // the member belongs to no cluster yet, so it has no data to check
	}
	if state == start.LostLog {
		c.damage(errors.New("the wal directory with the log is missing or empty"), nextRejoin)
	}
	snaps, err := snapshot.Open(c.fs, filepath.Join(c.dir, "snap"), snapshot.Options{})
	if err != nil {
		return err
	}
	c.snapshots(snaps)
	if state == start.LostLog {
		return nil
	}
	return c.log(snaps)
}

func (c *checker) snapshots(snaps *snapshot.Store) {
	r := c.report
	for _, err := range snaps.Damaged() {
		c.damage(err, nextSnapshot)
	}
	for _, m := range snaps.List() {
		_, err := snaps.Verify(m.Index)
		if err == nil && r.Member.ID != 0 && m.Cluster != r.Member.ClusterID {
			err = r.Member.CheckCluster(c.dir, fmt.Sprintf("snapshot %d", m.Index), m.Cluster)
		}
		if err != nil {
			c.damage(err, nextSnapshot)
		}
		r.Snapshots = append(r.Snapshots, SnapshotReport{Meta: m, Err: err})
	}
}

// log verifies the Raft log and replays it.
func (c *checker) log(snaps *snapshot.Store) (err error) {
	dir := filepath.Join(c.dir, "wal")
	c.report.Log, err = wal.Verify(c.fs, dir)
	if _, damaged := errors.AsType[*wal.CorruptError](err); damaged {
		c.damage(err, nextRejoin)
		return nil
	}
	if err != nil {
		return err
	}
	log, err := wal.Open(c.fs, dir, wal.Options{Synchronous: true, Reserve: -1})
	if err != nil {
		return err
	}
	m := machine.New(machine.Options{})
	defer m.Close()
	c.replay(snaps, log, m)
	return log.Close()
}

// replay loads a snapshot into m and applies the committed log entries, as the member would when it
// starts.
func (c *checker) replay(snaps *snapshot.Store, log *wal.Log, m *machine.Machine) {
	r := c.report
	data := stored{fs: c.fs, dir: c.dir, member: r.Member, snapshots: snaps, log: log}
	state, choice, err := data.choose(m, func(err error) { c.damage(err, nextSnapshot) })
	if err != nil {
		c.damage(err, nextRejoin)
		return
	}
	if state == nil {
		return // the member has joined, and has received no data yet
	}
	for i, s := range r.Snapshots {
		if slices.ContainsFunc(choice.Contradicted, func(m snapshot.Meta) bool { return m.Index == s.Index }) {
			r.Snapshots[i].Err = errContradicted
		}
	}
	r.From = choice.Snapshot.Index
	if err := state.replay(log, choice.Commit, func() {}); err != nil {
		c.damage(err, nextRejoin)
	}
	r.Status = m.Status()
}
