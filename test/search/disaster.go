package search

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// A disaster ends the history of a cluster. After the other faults of its round, the clients stop,
// and the operator starts a new history on one machine. The other machines join it with empty
// disks, and the scenario continues with new checkers.

// rebuild is a function that restores or recovers a destroyed cluster in the data directory of one
// stopped machine. It returns this machine and the status of the restored data.
type rebuild func() (*machine, kv.Status, error)

// destroy simulates a disaster: it cuts the power of all machines. They stay off until the test
// calls r to rebuild the cluster.
func (a *action) destroy(r rebuild) {
	for _, m := range a.planned() {
		m.update(func(s *machineState) { s.destroyed = true })
		a.crash(m, true)
	}
	a.rebuild.Store(&r)
}

// startNewHistory rebuilds a destroyed cluster, and returns its new first revision. The callback
// restores the data of one member, and the others rejoin with empty disks.
func (c *cluster) startNewHistory(r rebuild) (kv.Revision, error) {
	c.stopAll()
	founder, status, err := r()
	if err != nil {
		return 0, err
	}
	c.stopAll()
	c.log.Info("OPERATOR starts a new history", "member", founder.name, "revision", status.Revision)
	c.raft.reset()
	c.locks.reset()
	// Empty members need no flag to join a member that responds, even while it loads its data.
	needsFlag := c.loadTime == 0 || c.managed
	founder.update(func(s *machineState) { *s = machineState{syncDelay: c.syncTime} })
	time.Sleep(listenDelay)
	for _, m := range c.planned() {
		if m != founder {
			err = errors.Join(err, wipe(m.disk))
			m.update(func(s *machineState) { *s = machineState{rejoin: needsFlag, syncDelay: c.syncTime} })
		}
	}
	return status.Revision, err
}

func (c *cluster) stopAll() {
	for _, m := range c.planned() {
		m.update(func(s *machineState) { s.destroyed = true })
		c.crash(m, false)
		<-m.terminate()
	}
}

func wipe(disk *vfs.Mem) error {
	if _, err := disk.ReadDir(dataDir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return removeDurably(disk, dataDir)
}

// onRealDisk copies the in-memory data directory of m to a temporary directory, and calls command
// on the copy. This is needed because package backup works only on the real file system. If command
// succeeds, the modified copy replaces the data directory of m.
func onRealDisk(m *machine, command func(dir string) error) error {
	root, err := os.MkdirTemp("", "concord-search-disk-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	dir := filepath.Join(root, "data")
	files, dirs := walk(m.disk, dataDir)
	for _, name := range append(dirs, dataDir) {
		err = errors.Join(err, os.MkdirAll(dir+strings.TrimPrefix(name, dataDir), 0o700))
	}
	for _, name := range files {
		data, readErr := m.disk.ReadFile(name)
		err = errors.Join(err, readErr, os.WriteFile(dir+strings.TrimPrefix(name, dataDir), data, 0o600))
	}
	if err != nil {
		return err
	}
	if err := command(dir); err != nil {
		return err
	}
	if err := wipe(m.disk); err != nil {
		return err
	}
	return fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return errors.Join(err, m.disk.MkdirAll(path.Join(dataDir, name)))
		}
		data, err := os.ReadFile(filepath.Join(dir, name))
		return errors.Join(err, m.disk.WriteFile(path.Join(dataDir, name), data))
	})
}

// recoverFromOne simulates the loss of all disks except that of the target machine, and runs
// 'concord cluster recover' on this disk. If the disk has no usable member data, the disk of
// another machine is used instead.
func recoverFromOne(a *action) {
	a.destroy(func() (m *machine, status kv.Status, err error) {
		for _, m = range slices.Concat([]*machine{a.target}, a.others()) {
			if m.state().retired || !m.hasData() {
				continue
			}
			if pick(a.rng, false, false, false, true) {
				a.flipBitInLog(m)
			}
			err = onRealDisk(m, func(dir string) (err error) {
				status, err = a.recoverDirectory(m, dir)
				return err
			})
			if kv.CodeOf(err) != kv.FailedPrecondition {
				break
			}
		}
		if err == nil && status.Revision == 0 {
			err = errors.New("no disk has data")
		}
		return m, status, err
	})
}

// flipBitInLog inverts a bit in the Raft log on machine m, so that a recovery from this disk must
// handle a damaged log.
func (a *action) flipBitInLog(m *machine) {
	files, _ := walk(m.disk, path.Join(dataDir, "wal"))
	for _, name := range files {
		if used, _ := usedLength(m.disk, name); path.Ext(name) == ".wal" && used > 0 {
			m.update(func(s *machineState) { s.damaged = true })
			a.log.Info("DAMAGE", "member", m.name, "file", name, "error", m.disk.Flip(name, a.rng.Int64N(used), 1))
			return
		}
	}
}

func (m *machine) hasData() bool {
	names, _ := m.disk.ReadDir(path.Join(dataDir, "snap"))
	return slices.ContainsFunc(names, func(name string) bool { return snapshotIndex(name) > 0 })
}

func (a *action) recoverDirectory(m *machine, dir string) (kv.Status, error) {
	preview, err := backup.Inspect(dir)
	if err != nil {
		return kv.Status{}, err
	}
	if len(preview.Damage) > 0 {
		if !m.state().damaged {
			a.report.fail("the recovery reports damage on the intact disk of %s: %v", m.name, preview.Damage)
		}
		a.initialSize = 1
		salvaged, err := backup.Salvage(dir)
		return salvaged.Status, err
	}
	recovered, err := backup.Recover(dir, time.Now())
	if err != nil {
		return kv.Status{}, err
	}
	a.report.count("successful recovery")
	if err := checkRecovery(preview.Status, recovered.Status); err != nil {
		a.report.fail("%s: %v", m.name, err)
	}
	return recovered.Status, nil
}

func checkRecovery(preview, recovered kv.Status) error {
	if recovered.Keys != preview.Keys || recovered.LiveBytes != preview.LiveBytes || recovered.Applied < preview.Applied {
		return fmt.Errorf("the recovery has kept %d keys up to entry %d, but its preview has shown %d keys up to entry %d",
			recovered.Keys, recovered.Applied, preview.Keys, preview.Applied)
	}
	return nil
}

// takeBackup requests a backup from each running member until one succeeds. It returns a function
// that restores this backup, or nil if all members have failed.
func (a *action) takeBackup() rebuild {
	for _, p := range a.running() {
		ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
		var file bytes.Buffer
		written, err := kv.Put(ctx, p.node.Load(), "backup", "begins")
		if err == nil {
			err = p.node.Load().Backup(ctx, &file)
		}
		cancel()
		if err == nil {
			return func() (*machine, kv.Status, error) { return a.restore(file.Bytes(), written.Revision) }
		}
	}
	return nil
}

// restore restores a backup file on a random host, like 'concord restore'. Pass a revision that was
// acknowledged before the backup started; the backup must contain it.
func (a *action) restore(file []byte, written kv.Revision) (*machine, kv.Status, error) {
	m := pick(a.rng, a.planned()...)
	if err := wipe(m.disk); err != nil {
		return nil, kv.Status{}, err
	}
	damaged := slices.Clone(file)
	damaged[a.rng.IntN(len(damaged))] ^= 1 << a.rng.IntN(8)
	if err := checkRefusal(damaged); err != nil {
		a.report.fail("%v", err)
	}
	var restored backup.Restored
	err := onRealDisk(m, func(dir string) error {
		state, err := backup.Load(bytes.NewReader(file))
		if err != nil {
			return err
		}
		if err := checkBackup(state.Status(), written); err != nil {
			a.report.fail("%v", err)
		}
		plan := backup.Plan{Members: []kv.Member{{Name: m.name, PeerAddrs: []string{m.addr}}}, Now: time.Now()}
		restored, err = backup.RestoreState(dir, func() (*backup.State, error) { return state, nil }, plan)
		return err
	})
	if err == nil {
		err = checkFirstRevision(restored.Status, a.histories[len(a.histories)-1].highestRevision())
	}
	a.report.count("restore")
	a.initialSize = 1
	return m, restored.Status, err
}

func checkFirstRevision(restored kv.Status, highest kv.Revision) error {
	if restored.Revision <= highest {
		return fmt.Errorf("a restored cluster begins at revision %d, but a client has seen revision %d", restored.Revision, highest)
	}
	return nil
}

// checkRefusal checks that a backup with a changed bit cannot be loaded.
func checkRefusal(damaged []byte) error {
	state, err := backup.Load(bytes.NewReader(damaged))
	if err != nil {
		return nil
	}
	state.Close()
	return errors.New("a backup with a changed bit was loaded")
}

func checkBackup(s kv.Status, written kv.Revision) error {
	if s.Revision < written {
		return fmt.Errorf("a backup ends at revision %d, but revision %d was acknowledged before its start", s.Revision, written)
	}
	return nil
}

// restoreBackup is a fault that takes a backup, later destroys the data of all members, and then
// restores the cluster from the backup.
func restoreBackup(a *action) {
	a.later(func() {
		if restore := a.takeBackup(); restore != nil {
			time.Sleep(a.lasts)
			a.destroy(restore)
		}
	})
}

// restoreOldCopies makes a majority lose acknowledged writes, by resetting all members but one to
// old copies of their data. The intact member (a.target) must then stop serving. Concord promises
// nothing more in this case.
func restoreOldCopies(a *action) {
	a.later(func() {
		restore := a.takeBackup()
		if restore == nil {
			return
		}
		copies := map[*machine]*vfs.Mem{}
		for _, m := range a.others() {
			copies[m] = new(vfs.Mem)
			if err := m.whileStopped(func() error { return copyData(m.disk, copies[m]) }); err != nil {
				a.report.fail("old copy of %s: %v", m.name, err)
			}
		}
		a.destroy(func() (*machine, kv.Status, error) {
			if err := a.splitHistory(copies); err != nil {
				return nil, kv.Status{}, err
			}
			a.stopAll()
			return restore()
		})
	})
}

// splitHistory makes the target member and the other members commit different values for one key.
// It checks that only one of the values is served afterwards.
func (a *action) splitHistory(copies map[*machine]*vfs.Mem) error {
	const key = "split"
	a.raft.suspend()
	write := func(machines []*machine, value string) error {
		for _, m := range machines {
			m.update(func(s *machineState) { s.destroyed, s.damaged, s.oldCopy = false, true, true })
		}
		return await(20*time.Second, func() error { return a.putOnAll(machines, key, value) })
	}
	for range 1 + a.rng.IntN(6) {
		if write(a.planned(), "lost") != nil {
			return nil // a copy has restarted its member, which may need the operator
		}
	}
	a.stopAll()
	// Reset the other members to old copies of their data, so that they forget the first value.
	for m, old := range copies {
		if err := errors.Join(wipe(m.disk), copyData(old, m.disk)); err != nil {
			return err
		}
	}
	for range pick(a.rng, 1, 2, 2) { // after a restart, the two histories also differ in their terms
		a.stopAll()
		if write(a.others(), "kept") != nil {
			return nil // the old copies have no majority
		}
	}
	a.target.update(func(s *machineState) { s.destroyed = false })
	time.Sleep(a.loadTime + 2*a.lookupTime + a.scaled(detectionLimit))
	p := a.target.running()
	if p == nil {
		return nil
	}
	a.report.count(historiesMet)
	if !slices.ContainsFunc(a.others(), func(m *machine) bool { return !refusesReads(m) }) {
		a.report.count("the history of the minority has prevailed")
		return nil // the target has won the election, so the writes of the others are the lost ones
	}
	a.checkLostWrite(p, key)
	return nil
}

// checkLostWrite checks that the member process p no longer serves a write that the other members
// have lost. That write has set key to the string "lost".
func (a *action) checkLostWrite(p *process, key string) {
	ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
	defer cancel()
	if k, err := p.node.Load().Get(ctx, key, pick(a.rng, kv.Eventual, kv.Eventual, kv.Strong)); err == nil && string(k.Value) == "lost" {
		a.report.fail("%s still serves writes that the other members have lost", p.machine.name)
	}
}

// refusesReads reports whether the member on m runs, and refuses reads because it is quarantined.
func refusesReads(m *machine) bool {
	p := m.running()
	if p == nil {
		return false
	}
	_, err := p.node.Load().Get(p.ctx, "any", kv.Eventual)
	return errors.Is(err, kv.ErrQuarantined)
}

func (c *cluster) putOnAll(machines []*machine, key, value string) error {
	for _, m := range machines {
		p := m.running()
		if p == nil {
			return fmt.Errorf("%s does not run; its last exit was: %v", m.name, m.state().exit)
		}
		ctx, cancel := context.WithTimeout(context.Background(), c.scaled(5*time.Second))
		_, err := kv.Put(ctx, p.node.Load(), key, value)
		cancel()
		if err != nil {
			return fmt.Errorf("write through %s: %w", m.name, err)
		}
	}
	return nil
}
