package member

import (
	"time"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
)

// discardError tells Open to close all files of the member, discard its data, and start the member
// again.
type discardError struct {
	error // the cause

	message   string          // for the log
	damage    string          // for the finding "healed"
	cluster   uint64          // the cluster ID of the discarded data
	automatic bool            // see start.Decision
	next      memberfile.File // the only content of the directory after the discard
}

func (e *discardError) Unwrap() error { return e.error }

// discard returns an error that tells Open to rename the data directory and start with an empty
// one; see [start.Discard].
func (s *startup) discard(d start.Decision) *discardError {
	old := s.facts.File
	e := &discardError{
		error: s.cause(d.State), message: "the data directory cannot be used; renaming it",
		// Give the member a new ID, because its Raft vote and log are discarded with its data.
		// JoinOnly keeps it from forming a second cluster while its peers are unreachable.
		cluster: old.ClusterID, automatic: d.Automatic, next: memberfile.File{ID: membership.RandomID(), JoinOnly: true},
	}
	if !s.node.cfg.Rejoin { // an operator may move the member to another cluster
		e.next = start.WithOrigin(e.next, old.ClusterID)
	}
	// If the member rejoins by itself, after a removal or damage to its data, keep its name. Also
	// save the other members' addresses, because those in its configuration may be outdated.
	switch {
	case d.State == start.RemovedWhileAbsent:
		e.message = "the cluster removed this member while it was absent; joining with a new member ID"
		e.next.Name = old.Name
		e.next.ClusterName = old.ClusterName
		e.next.RejoinAt = old.RejoinAt
		e.next.HealedAt = old.HealedAt
	case s.facts.Answer == start.Replaceable:
		e.message = "the data is damaged; joining with a new member ID"
		e.damage = e.Error()
		e.next.Name = old.Name
		e.next.ClusterName = old.ClusterName
		e.next.RejoinAt = s.answerAddrs
		e.next.HealedAt = time.Now().Unix()
	}
	return e
}

// discardData moves the member's data to another directory, so that the member starts again without
// data. It logs e as the reason. All code that discards a member's data goes through this function.
func (c *Config) discardData(e *discardError) error {
	if len(e.next.RejoinAt) == 0 {
		c.seekOtherHistory()
	}
	aside, err := datadir.Discard(c.Hooks.Files, c.Dir, e.next)
	if err != nil {
		return dirError("discard the data in "+c.Dir, err)
	}
	c.Logger.Warn(e.message, "error", e.error, "old-data", aside)
	if !e.automatic {
		return nil
	}
	if err := datadir.MarkAutomatic(c.Hooks.Files, aside, e.cluster, e.next.ID, e.damage); err != nil {
		c.Logger.Warn("the old data will not be deleted automatically", "old-data", aside, "error", err)
	}
	return nil
}
