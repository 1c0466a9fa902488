package search

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// whileDown stops or crashes the target member, and calls change before the member restarts, so
// that change can damage the disk. The mutex of the machine is held during this call.
func (a *action) whileDown(change func(*machineState)) {
	pick(a.rng, kill, failPower, stop)(a)
	a.target.update(func(s *machineState) {
		s.beforeStart = append(s.beforeStart, func() {
			s.markDamaged()
			change(s)
		})
	})
}

// damageFile picks a random file of the target member, and lets the callback damage it. The member
// may be running or stopped. The callback receives the file's name, its length without trailing
// zeros, and its full length.
func (a *action) damageFile(damage func(name string, used, size int64) error) {
	disk := a.target.disk
	apply := func(s *machineState) {
		s.markDamaged()
		files, _ := walk(disk, dataDir)
		a.rng.Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
		// Prefer the files of the Raft log, because they hold the acknowledged writes.
		segments := slices.DeleteFunc(slices.Clone(files), func(name string) bool { return path.Ext(name) != ".wal" })
		// Damage at the end of the newest log file is easily mistaken for an interrupted write, so
		// test that file most often.
		newest := newestWritten(disk, segments)
		identity := []string{path.Join(dataDir, memberfile.Name)}
		files = slices.Concat(pick(a.rng, nil, nil, segments, newest, newest, identity), files)
		for _, name := range files {
			if used, size := usedLength(disk, name); used > 0 {
				a.log.Info("DAMAGE", "member", a.target.name, "file", name, "used", used, "size", size, "error", damage(name, used, size))
				return
			}
		}
	}
	if pick(a.rng, false, true) {
		a.whileDown(apply)
		return
	}
	a.target.update(apply)
	// Restart the member when the fault ends, so that it notices the damage. This must happen
	// before the next test round damages another member.
	a.undo(func() { <-a.target.terminate() })
}

// newestWritten returns the Raft log segment files that contain more than a header, newest first.
func newestWritten(disk *vfs.Mem, segments []string) []string {
	written := slices.DeleteFunc(slices.Sorted(slices.Values(segments)), func(name string) bool {
		used, _ := usedLength(disk, name)
		return used <= vfs.SectorSize
	})
	slices.Reverse(written)
	return written
}

func flipBit(a *action) {
	a.damageFile(func(name string, used, _ int64) error {
		return a.target.disk.Flip(name, a.rng.Int64N(used), 1<<a.rng.IntN(8))
	})
}

func shortenFile(a *action) {
	a.damageFile(func(name string, used, size int64) error {
		f, err := a.target.disk.OpenFile(name, os.O_RDWR)
		if err != nil {
			return err
		}
		length := a.rng.Int64N(pick(a.rng, used, used, size))
		length = pick(a.rng, length, length-length%vfs.SectorSize, 0)
		return errors.Join(f.Truncate(length), f.Sync(), f.Close())
	})
}

func deleteFile(a *action) {
	a.damageFile(func(name string, _, _ int64) error {
		// A member recognizes a used data directory by its LOCK file. Locking the in-memory disk
		// does not create that file, so create it here.
		lockErr := vfs.ReplaceFile(a.target.disk, path.Join(dataDir, "LOCK"), nil)
		return errors.Join(lockErr, removeDurably(a.target.disk, name))
	})
}

func removeDurably(disk *vfs.Mem, name string) error {
	return errors.Join(datadir.RemoveAll(disk, name), disk.SyncDir(path.Dir(name)))
}

func deleteDirectories(a *action) {
	a.whileDown(func(s *machineState) {
		names := pick(a.rng, []string{"wal"}, []string{"snap"}, []string{"history"}, []string{"wal", "snap"}, []string{"wal", "snap", "history"})
		for _, name := range names {
			a.log.Info("DAMAGE", "member", a.target.name, "directory", name, "error", removeDurably(a.target.disk, path.Join(dataDir, name)))
		}
		if p := s.process; slices.Contains(names, "wal") && p != nil && p.node.Load() != nil {
			a.raft.forbid(p.id(), "its log was deleted")
		}
	})
}

// replaceDisk deletes the data directory of a member. It restarts the member with --rejoin, as the
// manual requires after a disk was replaced. A managed member starts with unchanged flags, and must
// be refused.
func replaceDisk(a *action) {
	a.whileDown(func(s *machineState) {
		a.log.Info("DAMAGE", "member", a.target.name, "directory", dataDir, "error", removeDurably(a.target.disk, dataDir))
		s.rejoin = !a.managed
		a.raft.forbid(s.id, "its disk was replaced")
	})
}

// restoreOldCopy copies the data directory of a member, and later replaces the directory by this
// outdated copy. The member thus loses the log entries that it has written in between.
func restoreOldCopy(a *action) {
	m, old := a.target, new(vfs.Mem)
	whileStopped := func(f func() error) {
		if err := m.whileStopped(f); err != nil {
			a.report.fail("old copy of %s: %v", m.name, err)
		}
	}
	a.later(func() {
		whileStopped(func() error { return copyData(m.disk, old) })
		time.Sleep(a.lasts)
		whileStopped(func() error {
			m.update(func(s *machineState) {
				s.markDamaged()
				s.oldCopy = true
			})
			return errors.Join(removeDurably(m.disk, dataDir), copyData(old, m.disk))
		})
		// Wait up to five seconds for the member to notice that it has lost log entries, and then
		// disconnect or crash it. This tests that it remembers the loss without help from its
		// peers.
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		a.lasts = 10*time.Second + upTo(a.rng, 20*time.Second) // a member asks the others for 14 s whether it may heal
		a.triggers.await(ctx, m, moment{event: lostEntries, n: 1}, func(*machine) { pick(a.rng, isolate, isolate, failPower, cutLink)(a) })
	})
}

// skippedKey is the key whose writes a member ignores during the fault skipCommand, so that its
// data differs from that of the others.
const skippedKey = "skipped"

// detectionLimit is the time in which the cluster must quarantine a member with different data.
const detectionLimit = 15 * time.Second

// skipCommand makes one member skip a write, and checks that the cluster quarantines this member.
// Until then, the member can return wrong results, so the test clients avoid it.
func skipCommand(a *action) {
	a.later(func() {
		m := a.target
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		defer cancel()
		m.update(func(s *machineState) { s.diverged = true })
		victim, writer := m.running(), pick(a.rng, a.others()...).running()
		if victim == nil || writer == nil {
			a.report.fail("a member has ended in a round without faults")
			return
		}
		if _, err := kv.Put(ctx, writer.node.Load(), skippedKey, "value"); err != nil {
			a.report.fail("a write has failed in a round without faults: %v", err)
			return
		}
		err := await(a.scaled(detectionLimit), func() error {
			if !isQuarantined(victim) {
				return fmt.Errorf("%s has skipped a command, and still serves after %v", m.name, a.scaled(detectionLimit))
			}
			return nil
		})
		if err != nil {
			a.report.fail("%v", err)
		}
		time.Sleep(a.lasts) // the quarantine must last until the operator acts
	})
}
