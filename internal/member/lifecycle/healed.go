package lifecycle

import (
	"context"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// healPause is the minimum time between two automatic replacements of this member's damaged
// data by a copy from the cluster. If the data is damaged again sooner, the disk is probably
// broken.
const healPause = 24 * time.Hour

// HealedRecently reports whether a healing at the given Unix time still prevents another one.
func HealedRecently(at int64) bool { return time.Since(time.Unix(at, 0)) < healPause }

// Condition returns the health condition "healed", or nil.
func (h *Healing) Condition() *kv.Condition { return h.healed.Load() }

// Report sets [Healing.Condition] for a day after this member has replaced its data, or until an
// operator deletes the old data. It is a loop, because a status report must not wait for the disk.
func (h *Healing) Report(ctx context.Context) error {
	defer h.healed.Store(nil)
	id := h.host.SavedFile()
	for HealedRecently(id.HealedAt) && ctx.Err() == nil {
		h.healed.Store(h.healedCondition(id))
		select {
		case <-ctx.Done():
		case <-wakeup.After(5 * time.Second):
		}
	}
	return nil
}

// healedCondition reads the cause of the healing from the old data. It returns nil if that is gone.
func (h *Healing) healedCondition(id memberfile.File) *kv.Condition {
	aside, damage := datadir.LatestCopy(h.host.Files, h.host.Dir, id.ID)
	if aside == "" {
		return nil
	}
	at := time.Unix(id.HealedAt, 0).UTC().Format(time.RFC3339)
	c := &kv.Condition{
		Name: "healed", Minor: true,
		Reason: "it replaced its damaged data by a new copy at " + at, Next: "check its disk, and then delete " + aside,
	}
	if old, err := memberfile.Load(h.host.Files, aside); err == nil && old.LogLost {
		c.Reason = "its data was older than what it had acknowledged, as after a restored disk image; it took a new copy at " + at
		c.Next = "start no member from an old image; if nobody did, check the write cache of its disk; then delete " + aside
	} else if damage != "" {
		cause, _, _ := strings.Cut(damage, "; ") // its advice is outdated
		c.Reason += " (" + cause + ")"
	}
	return c
}

// RemoveOlderCopies deletes the old data directories that earlier automatic rejoins have left
// behind. It first waits until this member has caught up with the leader.
func (h *Healing) RemoveOlderCopies(ctx context.Context) error {
	files := h.host.Files
	older := func() []string {
		return datadir.OlderCopies(files, h.host.Dir, h.host.SavedFile().ClusterID, uint64(h.host.ID))
	}
	if len(older()) == 0 {
		return nil
	}
	if h.host.Ready(ctx) != nil { // the member has not caught up
		return nil
	}
	for _, aside := range older() { // list them again, because an operator may have used a copy during the wait
		if err := datadir.RemoveCopy(files, aside); err != nil {
			h.host.Log.Warn("cannot delete the data of an earlier automatic rejoin", "old-data", aside, "error", err)
			continue
		}
		h.host.Log.Info("deleted the data of an earlier automatic rejoin", "old-data", aside)
	}
	return nil
}
