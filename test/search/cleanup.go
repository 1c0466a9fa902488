package search

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/kv"
)

const (
	snapshotDir = dataDir + "/snap"
	// maxSnapshots is how many snapshots a member may have on disk. Replica.createSnapshot keeps
	// one old snapshot while it writes a new one.
	maxSnapshots = 2
	// cleanupLimit is how long the test waits for a member to delete its old files and log entries.
	// A leader change can delay this, and so can a follower that still needs the entries.
	cleanupLimit = 30 * time.Second
)

// checkCleanup checks that the members of an idle cluster delete old files and log entries. It
// first makes each member take a snapshot, because an injected fault can delay this cleanup until
// the next snapshot.
func (c *cluster) checkCleanup() error {
	for _, p := range c.running() {
		if p.machine.state().damaged {
			continue // a damaged snapshot does not replace an older one, and the member may end when it finds the damage
		}
		last := p.logStats().Last
		err := await(cleanupLimit, func() error {
			if err := c.writeAndCutLog(p); err != nil {
				return err
			}
			// Fail the test at once if the member has kept too many snapshots. Retrying would take
			// another snapshot, which would delete the old ones and hide the bug.
			if n := p.snapshotsAtSync.Load(); n > maxSnapshots {
				c.report.fail("%s has kept %d snapshots, want at most %d", p.machine.name, n, maxSnapshots)
			}
			time.Sleep(time.Second) // the log is truncated in the background
			return p.checkLeftovers(last)
		})
		if err != nil {
			return fmt.Errorf("cleanup on %s: %w", p.machine.name, err)
		}
	}
	return nil
}

// writeAndCutLog makes the member p take a snapshot and truncate its log. It first writes a key,
// because a member takes a snapshot only if it has a new log entry.
func (c *cluster) writeAndCutLog(p *process) error {
	if err := c.putOnAll([]*machine{p.machine}, "cleanup", "begins"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.ctx, commandTimeout)
	defer cancel()
	return p.hooks.CutLog(ctx)
}

func (p *process) logStats() kv.LogStats { return p.node.Load().Wiring().Stats.Figures().Log }

// checkLeftovers returns an error if the member still has obsolete files, or log entries up to the
// given index. That index must not exceed the index of the member's oldest snapshot.
func (p *process) checkLeftovers(covered kv.Index) error {
	if first := p.logStats().First; first <= covered {
		return fmt.Errorf("the log still has entry %d, although the snapshots contain entry %d", first, covered)
	}
	// Look for leftover temporary files only in the snapshot directory. In other directories,
	// temporary files reuse fixed names, so they cannot pile up.
	names, _ := p.machine.disk.ReadDir(snapshotDir)
	if slices.ContainsFunc(names, func(name string) bool { return path.Ext(name) == ".tmp" }) {
		return fmt.Errorf("a temporary file remains among the snapshots %v", names)
	}
	cluster, id, _ := p.node.Load().Identity()
	if older := datadir.OlderCopies(p.machine.disk, dataDir, uint64(cluster), uint64(id)); len(older) > 0 {
		return fmt.Errorf("the automatic copies %v remain beside a newer one", older)
	}
	return nil
}
