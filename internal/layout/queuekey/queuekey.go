// Package queuekey defines the keys of a work queue, and recognizes the transactions of its
// workers.
//
// A job is stored in the key NAME/jobs/ENTRY. ENTRY has the form TIME-ID-DELIVERIES: the time at
// which the job was added or its delay ends, the job ID, and the number of earlier deliveries.
package queuekey

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// These constants are parts of the keys of a queue. For example, the jobs of the queue NAME are
// stored below NAME/jobs/.
const (
	Jobs    = "/jobs/"
	Claims  = "/claims/"  // a worker claims a job with the leased key NAME/claims/ENTRY
	Waiting = "/waiting"  // the lock for which idle workers wait
	Dead    = "/dead/"    // a dead letter has the keys NAME/dead/ENTRY and NAME/dead/ENTRY/reason
	Reason  = "/reason"   // with a TTL, NAME/dead/ENTRY/reason describes the last failure of the job NAME/jobs/ENTRY
	IDs     = "/job-ids/" // NAME/job-ids/ID has a TTL, and remembers an ID that a caller has chosen
	Workers = "/workers/" // NAME/workers/lease-LEASE contains the entry that a proxy has claimed
)

// These replacers escape and unescape a job ID for use in a key, where dashes and slashes are
// separators.
var (
	escapeID   = strings.NewReplacer("~", "~7E", "-", "~2D", "/", "~2F")
	unescapeID = strings.NewReplacer("~7E", "~", "~2D", "-", "~2F", "/")
)

// IDKey returns the key that remembers a job ID.
func IDKey(queue, id string) string { return queue + IDs + escapeID.Replace(id) }

// NewEntry returns the last path element of a job's key. It consists of a timestamp, the job ID,
// and the number of times that workers have already received the job.
func NewEntry(at time.Time, id string, deliveries int64) string {
	return fmt.Sprintf("%016x-%s-%d", uint64(at.UnixNano()), escapeID.Replace(id), deliveries)
}

// ParseEntry returns the job ID and the number of earlier deliveries from the last part of a job's
// key; see [NewEntry]. Another program may have written the key in a different form. If entry does
// not have three parts, all of it is the ID.
func ParseEntry(entry string) (id string, deliveries int64) {
	parts := strings.Split(entry, "-")
	if len(parts) != 3 {
		return entry, 0
	}
	deliveries, _ = strconv.ParseInt(parts[2], 10, 64)
	return unescapeID.Replace(parts[1]), deliveries
}

// TimeOf extracts the time from the last part of a job's key, which has the form
// TIME-ID-DELIVERIES. For any other text, it returns the zero time.
func TimeOf(entry string) time.Time {
	if !IsEntry(entry) {
		return time.Time{}
	}
	nanos, _ := strconv.ParseUint(entry[:16], 16, 64) // IsEntry has checked it
	return time.Unix(0, int64(nanos)).UTC()
}

// IsEntry reports whether text is valid as the last path element of a queue job's key. The format
// is TIME-ID-DELIVERIES, where TIME has 16 hex digits and DELIVERIES is a decimal count.
func IsEntry(text string) bool {
	parts := strings.Split(text, "-")
	if len(parts) != 3 || len(parts[0]) != 16 || strings.Contains(parts[1], "/") {
		return false
	}
	_, badTime := strconv.ParseUint(parts[0], 16, 64)
	_, badCount := strconv.ParseUint(parts[2], 10, 63)
	return badTime == nil && badCount == nil
}
