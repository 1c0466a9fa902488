package filter

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/sys/cputime"
)

const (
	// maxTime limits the CPU time of the evaluation for one key, without the decoding of its value.
	maxTime = 100 * time.Millisecond
	// An evaluation within certainTime is assumed never to reach maxTime if it is repeated.
	certainTime = maxTime / 4
	// maxConverted limits the bytes of text that functions such as upper copy for one key.
	maxConverted = 2 << 20

	// A lap is the work between two readings of the clock. A step is one operand, operator or
	// element, or bytesPerStep of a text. Steps decide only when the clock is read. Most
	// evaluations end in their first lap, and never read it.
	stepsPerLap  = 256
	bytesPerStep = 64
	// maxLap is the most that one lap counts. The clock also includes work for the garbage
	// collector, or a pause of a virtual machine. One such event must not change a result.
	maxLap = maxTime / 5
)

var (
	// errTimeLimit differs from the other limits in that a second evaluation may succeed.
	errTimeLimit = fmt.Errorf("%w", ErrTooExpensive)
	// errNeedsTurn means that the evaluation must be repeated in a turn; see [turns].
	errNeedsTurn = errors.New("the evaluation needs a turn")
)

// meter enforces the limits of one evaluation.
type meter struct {
	// err is the reason why the evaluation has stopped. Its result is then ignored.
	err error
	// hasTurn permits more than one lap.
	hasTurn   bool
	steps     int                // in this lap
	clock     *cputime.Stopwatch // nil in the first lap
	used      time.Duration
	converted int
}

func stepsOf(v any) int {
	switch v := v.(type) {
	case string:
		return 1 + len(v)/bytesPerStep
	case json.Number:
		return 1 + len(v)/bytesPerStep
	}
	return 1
}

// advance counts steps, and reports whether the evaluation may continue.
func (m *meter) advance(steps int) bool {
	m.steps += steps
	if m.steps >= stepsPerLap {
		m.endLap()
	}
	return m.err == nil
}

func (m *meter) endLap() {
	m.steps = 0
	switch {
	case !m.hasTurn:
		m.stop(errNeedsTurn)
	case m.clock == nil:
		m.clock = cputime.Start()
	default:
		m.used += min(m.clock.Lap(), maxLap)
		if m.used > maxTime {
			m.stop(errTimeLimit)
		}
	}
}

// untimed runs work that does not count towards maxTime, because maxJSON limits it.
func (m *meter) untimed(work func()) {
	if m.clock != nil {
		m.endLap()
		defer m.clock.Lap()
	}
	work()
}

// convert reports whether the evaluation may create a copy of text.
func (m *meter) convert(text string) bool {
	m.converted += len(text)
	if m.converted > maxConverted {
		m.stop(ErrTooExpensive)
	}
	return m.err == nil
}

func (m *meter) stop(reason error) {
	if m.err == nil {
		m.err = reason
	}
}

func (m *meter) close() {
	if m.clock != nil {
		m.clock.Stop()
	}
}
