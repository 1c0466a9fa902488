package journal

import (
	"math"

	"github.com/concord-kv/concord/internal/state/machine"
)

// Space limits the size of the journal on one member.
type Space struct {
	// Limit replaces the setting MaxBytes if it is lower.
	Limit int64
	// Budget is the size in bytes that the journal may have with the current free space of the disk. If it is not positive,
	// new records are dropped.
	Budget int64
}

// Unlimited is the Space of a journal that only its settings limit.
var Unlimited = Space{Limit: math.MaxInt64, Budget: math.MaxInt64}

// SetSpace sets the limits for new records. [Journal.Expire] and [Journal.Shrink] remove existing ones.
func (j *Journal) SetSpace(s Space) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.space = s
}

// limit returns the maximum size of the journal on this member, in bytes.
func (j *Journal) limit() int64 { return min(j.position.History.MaxBytes, j.space.Limit) }

// share returns the part of the limit that a series may use, in bytes. If quotas exist, their series take their part from
// the series Busy.
func (j *Journal) share(s machine.Series) int64 {
	sixteenths := [...]int64{machine.Main: 8, machine.Busy: 7, machine.Admin: 1, machine.QuotaMain: 3, machine.QuotaBusy: 1}
	if len(j.position.History.Quotas) > 0 {
		sixteenths[machine.Busy] -= sixteenths[machine.QuotaMain] + sixteenths[machine.QuotaBusy]
	}
	return j.limit() / 16 * sixteenths[s]
}

// segmentSize returns the size at which the segments of a series with this share end.
func segmentSize(share int64) int64 { return min(share/16, 8<<20) }
