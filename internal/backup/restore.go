package backup

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// Plan describes the cluster that [Restore] creates. The zero Plan is a new cluster with one new
// member.
type Plan struct {
	// Cluster is the ID of the new cluster; 0 means a random one.
	Cluster kv.ClusterID
	// Members are the members of the new cluster; default: one member named "n1". For several
	// members, call Restore once per member, with the same Cluster and Members. Member IDs must be
	// new. If there is only one member, its ID may be 0, which means a random ID.
	Members []kv.Member
	// Self selects the member whose data directory Restore creates: Members[Self].
	Self int
	// Bump is added to the revision of the backup. It should be larger than the number of revisions
	// that the old cluster has created since the backup. Clients then never hold a revision that is
	// higher than the current one. Reads and watches from an old revision fail as compacted, and
	// clients start again. If Bump is 0, the cluster continues at the revision of the backup and
	// retains the history. Use 0 only if nothing was written after the backup.
	Bump kv.Revision
	// Now, if not zero, sets the new cluster's first revision to Now.UnixMicro(), and overrides
	// Bump. All members need the same value.
	//
	// Each restore thus starts above the revisions of earlier restored clusters. This assumes fewer
	// than a million revisions per second on average. The revision fits exactly into a JSON number
	// (below 2^53) until the year 2255.
	Now time.Time
}

const (
	// fallbackBump is how far a restore raises the revision if it cannot derive one from the clock.
	// The etcd documentation recommends this value, which covers eleven days at 1,000 writes per
	// second.
	fallbackBump kv.Revision = 1_000_000_000
	// minClock and maxClock bound the plausible values of [Plan].Now, in microseconds since 1970.
	// They are in the years 2005 and 2255.
	minClock, maxClock kv.Revision = 1 << 50, 1 << 53
)

// firstRevision returns the revision at which the restored cluster starts. The argument is the
// revision of the data that is being restored.
func (p Plan) firstRevision(old kv.Revision) kv.Revision {
	if p.Now.IsZero() {
		return old + p.Bump
	}
	clock := kv.Revision(p.Now.UnixMicro())
	plausible := minClock < clock && clock < maxClock
	if plausible && clock > old {
		return clock
	}
	return old + fallbackBump
}

// Restored is the result of [Restore].
type Restored struct {
	Plan
	// From is the metadata of the backup.
	From snapshot.Meta
	// Status is the state of the new cluster.
	Status kv.Status
}

// Restore creates the data directory dir of a new cluster from a backup. Keys, leases and settings
// are those of the backup. Later changes are lost. See [Plan] for the revisions. Cluster time
// continues from the backup, so leases and TTLs retain their remaining time.
//
// dir must be empty or must not exist. It may be a mount point or a symbolic link. After an error
// or a crash, dir contains either all data or none. If the restore has left incomplete files, a
// member that is started there returns an error.
func Restore(dir string, backup io.Reader, p Plan) (Restored, error) {
	return RestoreState(dir, func() (*State, error) { return Load(backup) }, p)
}

// RestoreState is like [Restore], but gets the state from a callback. The callback runs only after
// dir has been checked. RestoreState closes the state.
func RestoreState(dir string, load func() (*State, error), p Plan) (Restored, error) {
	done, err := restoreState(vfs.OS(), dir, load, p)
	return done, copyDirOwner(dir, err, "")
}

// FinishRestore completes a restore that was interrupted after it had written all files to dir. It
// does nothing in any other directory.
func FinishRestore(dir string) error { return datadir.InstallComplete(vfs.OS(), dir) }

// copyDirOwner changes the owner of all files in dir to the owner of dir. This lets the member use
// files that root has created. The argument "aside" can name a second directory to change.
//
// Pass the caller's own error, if any. It takes precedence over any new error.
func copyDirOwner(dir string, err error, aside string) error {
	info, statErr := os.Stat(dir)
	if statErr != nil {
		return cmp.Or(err, statErr)
	}
	copyErr := vfs.CopyOwner(dir+string(filepath.Separator), info) // dir can be a symbolic link
	if aside != "" {
		copyErr = errors.Join(copyErr, vfs.CopyOwner(aside, info))
	}
	return cmp.Or(err, copyErr)
}

func restoreState(fsys vfs.FS, dir string, load func() (*State, error), p Plan) (done Restored, err error) {
	defer func() {
		if err != nil {
			done = Restored{}
			err = fmt.Errorf("restore backup: %w", err)
		}
	}()
	p, err = p.withDefaults()
	if err != nil {
		return done, err
	}
	dir = filepath.Clean(dir)
	if err := checkEmpty(fsys, dir); err != nil {
		return done, err
	}
	_, err = fsys.ReadDir(dir)
	created := errors.Is(err, fs.ErrNotExist)
	if err := fsys.MkdirAll(dir); err != nil {
		return done, err
	}
	unlock, err := lock(fsys, dir, true)
	if err != nil {
		return done, err
	}
	if err := checkEmpty(fsys, dir); err != nil { // another restore can have finished before the lock was taken
		return done, errors.Join(err, unlock())
	}
	// Mark the directory before the backup is loaded, which takes longest. After an interruption, a
	// member would otherwise start there as a new, empty cluster.
	build := filepath.Join(dir, datadir.BuildingDir)
	wasMarked, err := datadir.BeginReplace(fsys, dir)
	if err == nil {
		done, err = buildFromBackup(fsys, build, load, p)
	}
	if err == nil {
		_, err = datadir.Replace(fsys, dir)
	}
	if err != nil && !wasMarked { // the mark of an earlier, interrupted restore remains
		err = errors.Join(err, datadir.RemoveAll(fsys, build))
		if created {
			_ = fsys.Remove(filepath.Join(dir, "LOCK"))
			_ = fsys.Remove(dir) // fails if the new data is complete: datadir.FinishReplace then continues
		}
	}
	return done, errors.Join(err, unlock())
}

func (p Plan) withDefaults() (Plan, error) {
	if len(p.Members) == 0 {
		p.Members = []kv.Member{{Name: "n1"}}
	}
	p.Members = slices.Clone(p.Members)
	if len(p.Members) == 1 && p.Members[0].ID == 0 {
		p.Members[0].ID = kv.MemberID(randomID())
	}
	if p.Cluster == 0 && len(p.Members) > 1 {
		return p, errors.New("a cluster with several members needs a cluster ID; use the same one for every member")
	}
	if p.Cluster == 0 {
		p.Cluster = kv.ClusterID(randomID())
	}
	if p.Bump < 0 || p.Bump > 1<<40 {
		return p, fmt.Errorf("cannot increase the revision by %d: must be 0 to %d", p.Bump, int64(1)<<40)
	}
	if p.Self < 0 || p.Self >= len(p.Members) {
		return p, fmt.Errorf("invalid member index %d: the cluster has %d members", p.Self, len(p.Members))
	}
	return p, nil
}

func randomID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never returns an error
	return max(binary.LittleEndian.Uint64(b[:]), 1)
}

// checkEmpty returns an error if dir contains data. A missing directory counts as empty, and so
// does one with only files that [datadir.Contents] ignores, such as the lock file.
func checkEmpty(fsys vfs.FS, dir string) error {
	names, err := fsys.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case slices.Contains(names, datadir.CompleteDir), slices.Contains(names, datadir.InstallingDir):
		return kv.Errorf(kv.FailedPrecondition, "%s contains complete data: an earlier command was interrupted after it had written all files; "+
			"start the member with this directory", dir)
	}
	names, err = datadir.Contents(fsys, dir)
	if len(names) > 0 {
		return kv.Errorf(kv.FailedPrecondition, "%s is not empty; specify a directory that does not exist", dir)
	}
	return err
}

func buildFromBackup(fsys vfs.FS, dir string, load func() (*State, error), p Plan) (Restored, error) {
	s, err := load()
	if err != nil {
		return Restored{}, err
	}
	defer s.Close()
	status, err := buildDataDir(fsys, dir, s.machine, p)
	return Restored{Plan: p, From: s.From, Status: status}, err
}

// buildDataDir creates a complete data directory for the member p.Self of a new cluster. The new
// cluster has the data of m, but the cluster ID and the members of p.
func buildDataDir(fsys vfs.FS, dir string, m *machine.Machine, p Plan) (kv.Status, error) {
	old := m.Status().Revision
	if first := p.firstRevision(old); first > old {
		m.AdvanceRevision(first)
	}
	origin := uint64(m.Cluster())
	m.Bootstrap(p.Cluster, p.Members)
	log, err := openLogForCommit(fsys, dir)
	if err != nil {
		return kv.Status{}, err
	}
	err = commitCluster(fsys, filepath.Join(dir, "snap"), log, m, replica.BootstrapBatch().Snapshot)
	if err := errors.Join(err, log.Close()); err != nil {
		return kv.Status{}, err
	}
	self := p.Members[p.Self]
	file := memberfile.File{ID: uint64(self.ID), Name: self.Name, ClusterID: uint64(p.Cluster)}
	return m.Status(), memberfile.Save(fsys, dir, start.WithOrigin(file, origin))
}

func checkStateHash(meta snapshot.Meta, m *machine.Machine) error {
	if index, hash := m.Hash(); index != meta.Index || hash != meta.Hash {
		return fmt.Errorf("the restored state has index %d and hash %x, but the snapshot specifies index %d and hash %x: %w",
			index, hash, meta.Index, meta.Hash, kv.ErrCorrupt)
	}
	return nil
}
