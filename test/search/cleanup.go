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
	// maxSnapshots follows from Replica.createSnapshot, which deletes all snapshots but one before it writes the next.
	maxSnapshots = 2
	// cleanupLimit leaves time for a change of the leader, and for followers that still need old entries.
	cleanupLimit = 30 * time.Second
)

// checkCleanup checks that the members of an idle cluster delete old files and entries. Faults can leave more of them until the
// next snapshot, so each member first takes one.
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
			// Another attempt would hide this failure, because CutLog also deletes snapshots after it has stored one.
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

// writeAndCutLog writes first, because a member takes no snapshot without a new entry.
func (c *cluster) writeAndCutLog(p *process) error {
	if err := c.putOnAll([]*machine{p.machine}, "cleanup", "begins"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.ctx, commandTimeout)
	defer cancel()
	return p.hooks.CutLog(ctx)
}

func (p *process) logStats() kv.LogStats { return p.node.Load().Wiring().Stats.Figures().Log }

// checkLeftovers checks a member whose snapshots all contain the entry at the index covered.
func (p *process) checkLeftovers(covered kv.Index) error {
	if first := p.logStats().First; first <= covered {
		return fmt.Errorf("the log still has entry %d, although the snapshots contain entry %d", first, covered)
	}
	// The temporary files of the log, the history and member.json have fixed names, so they cannot accumulate.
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
