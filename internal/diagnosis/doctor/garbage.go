package doctor

import (
	"os"
	"runtime/metrics"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

// gcState contains measurements and settings of Go's garbage collector.
type gcState struct {
	cycles, usedBytes uint64
	// These are the values of GOMEMLIMIT and GOGC, or 0 if the environment does not set them.
	limitBytes, percent uint64
}

func readGC() (s gcState) {
	hasLimit, hasPercent := os.Getenv("GOMEMLIMIT") != "", os.Getenv("GOGC") != ""
	if !hasLimit && !hasPercent {
		return s
	}
	read := func(name string) uint64 {
		sample := []metrics.Sample{{Name: name}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	s.cycles = read("/gc/cycles/automatic:gc-cycles")
	s.usedBytes = read("/memory/classes/total:bytes") - read("/memory/classes/heap/released:bytes")
	if hasLimit {
		s.limitBytes = read("/gc/gomemlimit:bytes")
	}
	if hasPercent {
		s.percent = read("/gc/gogc:percent")
	}
	return s
}

// checkGC reports an environment variable that keeps the garbage collector running.
func (e *ownExamination) checkGC(s gcState) {
	const window, minCycles, lowPercent = 10 * time.Second, 50, 10
	e.gcCycles = appendBounded(e.gcCycles, 1+int(window/interval), s.cycles)
	cycles := s.cycles - e.gcCycles[0]
	switch name := e.host.Name; {
	case cycles < minCycles:
	case s.limitBytes > 0 && s.usedBytes >= s.limitBytes/10*9:
		e.add(kinds.SystemLimit, name, "raise or remove GOMEMLIMIT, and restart the member",
			"%s has collected garbage %d times in %v: GOMEMLIMIT is %d MiB, and the Go runtime uses %d MiB",
			name, cycles, window, s.limitBytes>>20, s.usedBytes>>20)
	case s.percent > 0 && s.percent <= lowPercent:
		e.add(kinds.SystemLimit, name, "raise or remove GOGC, and restart the member",
			"%s has collected garbage %d times in %v: GOGC is %d", name, cycles, window, s.percent)
	}
}
