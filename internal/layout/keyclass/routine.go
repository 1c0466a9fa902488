package keyclass

import (
	"cmp"
	"context"
	"path"
	"strings"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// Condition says when a change of a key counts as routine. Routine changes are those that programs
// make automatically, such as taking a lock. A history query can hide them.
type Condition uint8

// The conditions.
const (
	Never Condition = iota
	Always
	// IfSameValue means that a write counts as automatic if it leaves the value unchanged, as when
	// a service instance registers again.
	IfSameValue
	// IfAfterClaim: the change of a job is routine if the directly preceding change in the same
	// transaction is that of the job's claim key (see [ClaimOf]), as when a worker claims the job.
	// IfBeforeClaim: it is routine if the change of the claim key follows directly, as when a
	// worker deletes the job. The deletion of a whole queue does not meet IfBeforeClaim, because it
	// runs in key order and so deletes the claims before the jobs.
	IfAfterClaim
	IfBeforeClaim
)

// Routine decides whether a key change is automatic activity of an application, such as taking a
// lock. The result is [Always], [Never], or a condition that the caller must check.
func Routine(before, after *kv.KeyValue, a *kv.Author) Condition {
	switch class := OfChange(before, after); {
	case class == "" || a.Message != "":
		return Never
	case class == kv.ClassInternal:
		return Always
	case a.Interface == kv.InterfaceConsole || a.Reverts != 0 || a.Restores != 0:
		return Never
	case class == kv.ClassService:
		return routineOfService(before, after)
	case class == kv.ClassQueue && before != nil:
		return routineOfQueue(before, after)
	}
	return Always
}

// routineOfService decides whether a change in the service registry is routine, that is, made by a
// program rather than by hand.
func routineOfService(before, after *kv.KeyValue) Condition {
	switch kind, _ := servicekey.Parse(string(cmp.Or(after, before).Key)); {
	case kind == servicekey.Health || kind == servicekey.Retained || kind == servicekey.Crash:
		return Always
	case before != nil && before.Lease == 0 || after != nil && after.Lease == 0:
		// A change of a key without a lease never counts as automatic. Such keys are usually
		// written by hand, for example to disable a service instance.
		return Never
	case before != nil && after != nil:
		return IfSameValue
	}
	return Always
}

// routineOfQueue decides whether a change in a work queue was made by a worker rather than by hand;
// see [Routine].
func routineOfQueue(before, after *kv.KeyValue) Condition {
	switch dir, name := path.Split(string(before.Key)); {
	// The deletion or update of a job counts as automatic only if the key that locks the job
	// changes too. Workers always change both keys together.
	case strings.HasSuffix(dir, queuekey.Jobs) && after == nil:
		return IfBeforeClaim
	case strings.HasSuffix(dir, queuekey.Jobs):
		return IfAfterClaim
	case strings.HasSuffix(dir, queuekey.Dead), name == "reason" && before.Expires == 0:
		return Never
	}
	return Always
}

// ClaimOf returns the key that a worker holds while it runs the job with the given key.
func ClaimOf(job []byte) string {
	dir, entry := path.Split(string(job))
	return strings.TrimSuffix(dir, "jobs/") + "claims/" + entry
}

// Intervention returns a context that marks a change as made by hand, as by 'concord lock break'.
// History queries then show the change even if they hide automatic changes.
func Intervention(ctx context.Context, message string) context.Context {
	var author kv.Author
	if known := kv.AuthorOf(ctx); known != nil {
		author = *known
	} else if kv.CallerOf(ctx) == nil {
		author.Interface = kv.InterfaceEmbedded
	}
	// Make sure that the change has a message. History queries can hide automatic changes, but a
	// change with a message never counts as automatic.
	author.Message = cmp.Or(author.Message, message)
	return kv.WithAuthor(ctx, author)
}
