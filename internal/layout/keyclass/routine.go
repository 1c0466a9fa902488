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

// Condition says when a change of a key counts as routine. Routine changes are those that programs make automatically, such as taking a
// lock. A history query can hide them.
type Condition uint8

// The conditions.
const (
	Never Condition = iota
	Always
	// IfSameValue: a write counts as routine traffic if it does not change the value. An example is a service instance that registers
	// again.
	IfSameValue
	// IfAfterClaim: the change of a job is routine if the directly preceding change in the same transaction is that of the job's claim key
	// (see [ClaimOf]), as when a worker claims the job. IfBeforeClaim: it is routine if the change of the claim key follows directly, as
	// when a worker deletes the job. The deletion of a whole queue does not meet IfBeforeClaim, because it runs in key order and so deletes
	// the claims before the jobs.
	IfAfterClaim
	IfBeforeClaim
)

// Routine decides whether a key change counts as automatic activity of an application, such as taking a lock. [Always] means yes, and
// [Never] means no. Any other result, such as [IfSameValue], is a condition that the caller must check. The arguments are the old key,
// the new key and the author.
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

// routineOfService implements [Routine] for the service registry: it decides whether a key change was made automatically.
//
// Changes of health states and of records about failed instances count as automatic. A change of any other key without a lease counts
// as manual, because people usually write such keys, for example to disable an instance.
func routineOfService(before, after *kv.KeyValue) Condition {
	switch kind, _ := servicekey.Parse(string(cmp.Or(after, before).Key)); {
	case kind == servicekey.Health || kind == servicekey.Retained || kind == servicekey.Crash:
		return Always
	case before != nil && before.Lease == 0 || after != nil && after.Lease == 0:
		return Never
	case before != nil && after != nil:
		return IfSameValue
	}
	return Always
}

// routineOfQueue implements [Routine] for work queues: changes by workers are routine, and manual changes are not. A worker's change of
// a job is recognized because it also changes the job's claim, the key that locks the job. A change of a permanently failed job (dead
// letter) is never routine.
func routineOfQueue(before, after *kv.KeyValue) Condition {
	switch dir, name := path.Split(string(before.Key)); {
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

// Intervention returns a context for a manual change, such as 'lock break', that must be visible in the history. The history hides
// routine writes to locks, unless they have a message. So Intervention adds the message, if ctx has none yet.
func Intervention(ctx context.Context, message string) context.Context {
	var author kv.Author
	if known := kv.AuthorOf(ctx); known != nil {
		author = *known
	} else if kv.CallerOf(ctx) == nil {
		author.Interface = kv.InterfaceEmbedded
	}
	author.Message = cmp.Or(author.Message, message)
	return kv.WithAuthor(ctx, author)
}
