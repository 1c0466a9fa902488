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

// Condition says in which case a change of a key is routine traffic: a change that programs make automatically, and that a history query
// can hide.
type Condition uint8

// The conditions.
const (
	Never Condition = iota
	Always
	// IfSameValue: the change is routine if the value stays the same, as when a program registers its instance again.
	IfSameValue
	// IfAfterClaim: the change of a job is routine if the directly preceding change in the same transaction is that of the job's claim key
	// (see [ClaimOf]), as when a worker claims the job. IfBeforeClaim: it is routine if the change of the claim key follows directly, as
	// when a worker deletes the job. The deletion of a whole queue does not meet IfBeforeClaim, because it runs in key order and so deletes
	// the claims before the jobs.
	IfAfterClaim
	IfBeforeClaim
)

// Routine returns the condition under which a change of a key is routine traffic, which programs cause automatically. before and after are
// the states of the key, and a is the author of the change.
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

// routineOfService is [Routine] for the keys of the service registry. Changes of health, retained and crash keys are always routine. A
// change of any other key is never routine if the key has no lease. Such a change usually comes from a person, who disables an instance
// or registers it permanently.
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

// routineOfQueue is [Routine] for the keys of a work queue. A worker changes a job only in a transaction that also changes the job's claim
// key, and never changes a job in the dead-letter list. Any other change of these keys is therefore not routine.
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

// Intervention returns a context whose changes the history does not hide as routine traffic. For this, it adds message to the author of
// ctx, unless the author already has a message. Commands such as 'lock break' need this, because their writes look like those of the client
// that holds the lock.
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
