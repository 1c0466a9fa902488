package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// reportHealing sets n.healed for a day after this member has replaced its data, or until an
// operator deletes the old data. It is a loop, because a status report must not wait for the disk.
func (n *Node) reportHealing(ctx context.Context) error {
	defer n.healed.Store(nil)
	id := n.savedMemberFile()
	for healedRecently(id.HealedAt) && ctx.Err() == nil {
		n.healed.Store(n.healedCondition(id))
		select {
		case <-ctx.Done():
		case <-wakeup.After(5 * time.Second):
		}
	}
	return nil
}

// healedCondition reads the cause of the healing from the old data. It returns nil if that is gone.
func (n *Node) healedCondition(id memberfile.File) *kv.Condition {
	aside := datadir.LatestCopy(n.cfg.Hooks.Files, n.absoluteDir(), id.ID)
	if aside == "" {
		return nil
	}
	at := time.Unix(id.HealedAt, 0).UTC().Format(time.RFC3339)
	c := &kv.Condition{
		Name: "healed", Minor: true,
		Reason: "it replaced its damaged data by a new copy at " + at, Next: "check its disk, and then delete " + aside,
	}
	if old, err := memberfile.Load(n.cfg.Hooks.Files, aside); err == nil && old.LogLost {
		c.Reason = "its data was older than what it had acknowledged, as after a restored disk image; it took a new copy at " + at
		c.Next = "start no member from an old image; if nobody did, check the write cache of its disk; then delete " + aside
	}
	return c
}
