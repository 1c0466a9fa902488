package readers

import (
	"bytes"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

const (
	maxReportBytes = 16 << 10
	maxCallerBytes = 32 << 20
	// minCharge is the least number of bytes for which a report counts. It pays for the key and the
	// lease, and lets a usual report add the reason of a rejection although its caller is full.
	minCharge = 1 << 10
	// measurementAge is how long a member relies on the measured size of a caller's reports. With a
	// measurement for each new report, the start of a fleet would have a quadratic cost.
	measurementAge = 2 * time.Second
)

var (
	errReportTooLarge = kv.Errorf(kv.InvalidArgument,
		"a report can have at most %d KiB; read a prefix instead of many keys", maxReportBytes>>10)
	errCallerFull = kv.Errorf(kv.FailedPrecondition,
		"the reports of the caller have reached their limit of %d MiB; give some programs another token", maxCallerBytes>>20)
)

// space limits the bytes of each caller's reports. A member notices the reports of other members
// only in its next measurement, so a caller can exceed the limit.
type space struct {
	mu    sync.Mutex
	since time.Time
	used  map[string]int // by the folder of the caller
}

func charge(report []byte) int { return max(len(report), minCharge) }

// admit returns an error unless report may replace old, which is nil for a new report. folder is
// the prefix of the caller's keys.
func (s *space) admit(m *machine.Machine, folder, old, report []byte) error {
	if len(report) > maxReportBytes {
		return errReportTooLarge
	}
	growth := charge(report)
	if old != nil {
		growth -= charge(old)
	}
	if growth <= 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.since) > measurementAge {
		s.since = time.Now()
		s.used = map[string]int{}
	}
	used, known := s.used[string(folder)]
	if !known {
		var err error
		used, err = measure(m, folder)
		if err != nil {
			return err
		}
		s.used[string(folder)] = used
	}
	if used+growth > maxCallerBytes {
		return errCallerFull
	}
	s.used[string(folder)] = used + growth
	return nil
}

// measure returns the charge for the reports in a folder. Refusals are free, because a refusal
// would otherwise take the space for which its own report waits.
func measure(m *machine.Machine, folder []byte) (used int, _ error) {
	view := m.View()
	defer view.Close()
	res, err := view.Range(&kv.Range{Key: folder, End: kv.Prefix(folder)})
	for _, k := range res.KVs {
		isRefusal := bytes.HasPrefix(k.Key[len(folder):], []byte(wiring.RefusalID))
		if !isRefusal {
			used += charge(k.Value)
		}
	}
	return used, err
}
