package search

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// The controls in this file call one checker on a cluster without clients.

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withIdleCluster calls control with an action whose target is the last member.
func withIdleCluster(t *testing.T, size int, control func(*testing.T, *action)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		c := newCluster(scenario{settings: settings{founders: size, level: 4, latency: time.Millisecond}}, log, newReport(log))
		defer c.shutDown()
		_, err := c.form(round{})
		must(t, err)
		control(t, &action{cluster: c, target: c.planned()[size-1], rng: newRand(1), tasks: new(sync.WaitGroup)})
	})
}

func TestIdleCleanupControls(t *testing.T) {
	withIdleCluster(t, 1, func(t *testing.T, a *action) {
		p, disk := a.target.running(), a.target.disk
		wantFinding(t, p.checkLeftovers(p.logStats().Last), "the log still has entry")
		must(t, errors.Join(a.checkCleanup(), a.report.err()))

		cluster, id, _ := p.node.Load().Identity()
		for aside, successor := range map[string]uint64{dataDir + ".aside-1": uint64(id) - 1, dataDir + ".aside-2": uint64(id)} {
			must(t, disk.MkdirAll(aside))
			must(t, datadir.MarkAutomatic(disk, aside, uint64(cluster), successor, ""))
		}
		wantFinding(t, a.checkCleanup(), "the automatic copies")

		must(t, disk.WriteFile(snapshotDir+"/0.tmp", nil))
		wantFinding(t, a.checkCleanup(), "a temporary file remains")
	})
}

func TestIdleSnapshotControl(t *testing.T) {
	withIdleCluster(t, 1, func(t *testing.T, a *action) {
		must(t, a.target.whileStopped(func() error {
			a.target.disk.Hook = func(op vfs.Op) error {
				if op.Kind == vfs.OpRemove && path.Ext(op.Name) == ".snap" {
					return syscall.ENOENT // the member takes the file for deleted
				}
				return nil
			}
			return nil
		}))
		_, err := a.recover()
		must(t, err)
		for range maxSnapshots + 1 {
			must(t, a.checkCleanup())
		}
		wantFinding(t, a.report.err(), "has kept 3 snapshots")
	})
}

func TestIdleQuarantineControls(t *testing.T) {
	withIdleCluster(t, 3, func(t *testing.T, a *action) {
		skipCommand(a)
		synctest.Wait()
		a.target.update(func(s *machineState) { s.diverged = false }) // the member applies the command, so no quarantine follows
		a.tasks.Wait()
		wantFinding(t, a.report.err(), "has skipped a command, and still serves")

		must(t, a.putOnAll(a.planned(), "key", "lost"))
		a.checkLostWrite(a.target.running(), "key")
		wantFinding(t, a.report.err(), "still serves writes that the other members have lost")
	})
}

func TestIdleEndOfRoundControls(t *testing.T) {
	withIdleCluster(t, 3, func(t *testing.T, a *action) {
		w := newWorkload(a.cluster, 1)
		w.lockTTL = 5 * time.Second
		w.keys = []string{"key"}
		wantFinding(t, w.finishRound(), "a watcher still waits")

		a.net.Partition(map[string]int{a.target.addr: 1})
		wantFinding(t, w.finishRound(), "read on n3 after the recovery")

		node := a.running()[0].node.Load()
		_, err := w.queue(node).AddWithID(t.Context(), "job", nil, 0)
		must(t, err)
		wantFinding(t, w.checkQueue(node), "the queue still has jobs")
	})
}

func TestIdleStatusControl(t *testing.T) {
	withIdleCluster(t, 3, func(t *testing.T, a *action) {
		expired, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		c := &client{workload: newWorkload(a.cluster, 1), rng: a.rng}
		for range 20 { // monitor chooses its request at random
			_ = c.monitor(expired, connection{process: a.target.running()})
		}
		wantFinding(t, a.report.err(), "has not returned the status")
	})
}

func TestIdleStopControl(t *testing.T) {
	withIdleCluster(t, 1, func(t *testing.T, a *action) {
		time.Sleep(time.Second) // for the last write
		a.target.disk.Kill()    // the open files become invalid
		<-a.target.terminate()
		wantFinding(t, a.report.err(), "has not stopped cleanly")
	})
}

func TestIdleRecoveryControl(t *testing.T) {
	withIdleCluster(t, 1, func(t *testing.T, a *action) {
		a.stopAll()
		must(t, a.target.disk.Flip(dataDir+"/wal/0000000000000001.wal", vfs.SectorSize+20, 1))
		must(t, onRealDisk(a.target, func(dir string) error {
			_, err := a.recoverDirectory(a.target, dir)
			return err
		}))
		wantFinding(t, a.report.err(), "reports damage on the intact disk")
	})
}

func TestIdleLongestKeyIsAccepted(t *testing.T) {
	withIdleCluster(t, 3, func(t *testing.T, a *action) {
		must(t, a.putOnAll(a.planned(), strings.Repeat("k", maxKeyBytes), "value"))
	})
}
