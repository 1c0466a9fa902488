package coord

import (
	"context"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// MaxJobID is the maximum length of a job ID in bytes.
const MaxJobID = 200

func checkJobID(id string) error {
	validLength := id != "" && len(id) <= MaxJobID
	if !validLength || !isOneLineOfText(id) {
		return kv.Errorf(kv.InvalidArgument, "invalid job ID: must be one line of text with 1 to %d bytes; nothing was added", MaxJobID)
	}
	return nil
}

func isOneLineOfText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}

// OnlyAddedJobs makes a [Queue] skip, with a warning, keys that are not in the format that
// [Queue.Add] writes.
//
// Without this option, any key QUEUE/jobs/X counts as a job. The only exceptions are lock keys, and
// keys with a slash in X.
func OnlyAddedJobs() Option { return func(o *options) { o.onlyAdded = true } }

// isJob reports whether k, a key with the prefix NAME/jobs/, is a job of this queue. Not every such
// key is a job, because another queue or a lock whose name starts with NAME/jobs has keys with the
// same prefix.
func (q *Queue) isJob(ctx context.Context, k *kv.KeyValue) bool {
	entry := string(k.Key[len(q.name)+len(queuekey.Jobs):])
	if queuekey.IsEntry(entry) {
		return true
	}
	if _, isLock := lockOf(k); isLock || strings.Contains(entry, "/") {
		return false
	}
	if q.opts.onlyAdded {
		q.foreignKey.Do(func() {
			q.opts.log.WarnContext(ctx, "ignoring keys that were not added as jobs", "queue", q.name, "first", string(k.Key))
		})
	}
	return !q.opts.onlyAdded
}
