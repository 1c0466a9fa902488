package coord

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// A job is stored in the key NAME/jobs/ENTRY. To claim the job, a worker creates the key
// NAME/claims/ENTRY with a lease. ENTRY has the form TIME-ID-DELIVERIES. TIME is the time at which
// the job was added or its delay ends, ID is the job ID, and DELIVERIES is the number of earlier
// deliveries. Idle workers wait for the lock NAME/waiting. A dead letter has the keys NAME/dead/ENTRY
// and NAME/dead/ENTRY/reason. NAME/job-ids/ID has a TTL, and remembers an ID that a caller has chosen.
// NAME/workers/lease-LEASE contains the entry that a [Proxy] has claimed.
const (
	jobKeys      = "/jobs/"
	claimKeys    = "/claims/"
	waiterLock   = "/waiting"
	deadKeys     = "/dead/"
	reasonSuffix = "/reason"
	idKeys       = "/job-ids/"
	workerKeys   = "/workers/"
)

// MaxJobID is the maximum length of a job ID in bytes.
const MaxJobID = 200

// An entry cannot contain further dashes or a slash. Workers of version 0.2.0 report and retain the escaped ID.
var (
	escapeID   = strings.NewReplacer("~", "~7E", "-", "~2D", "/", "~2F")
	unescapeID = strings.NewReplacer("~7E", "~", "~2D", "-", "~2F", "/")
)

func checkJobID(id string) error {
	if id == "" || len(id) > MaxJobID || !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl) {
		return kv.Errorf(kv.InvalidArgument, "invalid job ID: must be one line of text with 1 to %d bytes; nothing was added", MaxJobID)
	}
	return nil
}

// OnlyAddedJobs makes a [Queue] ignore, with a warning, the keys that do not have the form that [Queue.Add] writes. Without
// this option, each key NAME/jobs/X is a job, unless X contains a slash or the key belongs to a lock.
func OnlyAddedJobs() Option { return func(o *options) { o.onlyAdded = true } }

func newEntry(at time.Time, id string, deliveries int64) string {
	return fmt.Sprintf("%016x-%s-%d", uint64(at.UnixNano()), escapeID.Replace(id), deliveries)
}

// parseEntry is the inverse of newEntry. Another program can have created an entry of any form.
func parseEntry(entry string) (id string, deliveries int64) {
	parts := strings.Split(entry, "-")
	if len(parts) != 3 {
		return entry, 0
	}
	deliveries, _ = strconv.ParseInt(parts[2], 10, 64)
	return unescapeID.Replace(parts[1]), deliveries
}

// isJob reports whether k, a key with the prefix NAME/jobs/, is a job of this queue. The prefix also contains the keys of a
// queue or lock with a name such as NAME/jobs.
func (q *Queue) isJob(ctx context.Context, k *kv.KeyValue) bool {
	entry := string(k.Key[len(q.name)+len(jobKeys):])
	if keyclass.IsQueueEntry(entry) {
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
