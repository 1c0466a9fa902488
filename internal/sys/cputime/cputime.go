// Package cputime measures the CPU time of one goroutine. Unlike the time of day, it does not
// advance while other work occupies the machine, and it does advance under testing/synctest.
//
// This holds on Linux, macOS and FreeBSD. On other systems, the package measures elapsed time.
package cputime

import (
	"runtime"
	"time"
)

// Stopwatch measures the goroutine that has started it. Only that goroutine may use it.
type Stopwatch struct{ last time.Duration }

// Start starts a stopwatch. The goroutine occupies a thread until [Stopwatch.Stop], so the caller
// must limit the number of running stopwatches.
func Start() *Stopwatch {
	runtime.LockOSThread()
	return &Stopwatch{last: threadTime()}
}

// Lap returns the CPU time since the previous call, or since the start.
func (s *Stopwatch) Lap() time.Duration {
	previous := s.last
	s.last = threadTime()
	return s.last - previous
}

// Stop releases the thread.
func (s *Stopwatch) Stop() { runtime.UnlockOSThread() }
