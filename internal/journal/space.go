package journal

import (
	"math"

	"github.com/concord-kv/concord/internal/state/machine"
)

// Space limits the size of the journal on one member.
type Space struct {
	// Limit is this member's own maximum size of the journal in bytes. It applies instead of the
	// cluster's setting MaxBytes if it is lower.
	Limit int64
	// Budget is the size in bytes that the journal may have with the current free space of the
	// disk. If it is not positive, new records are dropped.
	Budget int64
}

// Unlimited is a Space without limits of its own, so that only the cluster's history settings limit
// the journal.
var Unlimited = Space{Limit: math.MaxInt64, Budget: math.MaxInt64}

// SetSpace sets the limits that apply when new records are written. It removes no existing records;
// [Journal.Expire] and [Journal.Shrink] do that.
func (j *Journal) SetSpace(s Space) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.space = s
}

// limit returns the maximum size of the journal on this member, in bytes.
func (j *Journal) limit() int64 { return min(j.position.History.MaxBytes, j.space.Limit) }

// share returns how many bytes the journal may use for one kind of record.
func (j *Journal) share(s machine.Series) int64 {
	sixteenths := [...]int64{machine.Main: 8, machine.Busy: 7, machine.Admin: 1, machine.QuotaMain: 3, machine.QuotaBusy: 1}
	if len(j.position.History.Quotas) > 0 {
		sixteenths[machine.Busy] -= sixteenths[machine.QuotaMain] + sixteenths[machine.QuotaBusy]
	}
	return j.limit() / 16 * sixteenths[s]
}

// segmentSize returns the size at which the journal starts a new file. The argument is the disk
// budget for this kind of record, in bytes.
func segmentSize(share int64) int64 { return min(share/16, 8<<20) }
