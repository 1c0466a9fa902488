package childprocess

import (
	"os"
	"syscall"
)

// The real-time signals that a Go program can catch. The runtime leaves those up to 34, which
// glibc calls SIGRTMIN, to the C library.
const firstRealTimeSignal, lastRealTimeSignal = 35, 64

// systemSignals returns the forwarded signals that only this operating system has.
func systemSignals() []os.Signal {
	signals := []os.Signal{syscall.SIGPWR}
	for s := syscall.Signal(firstRealTimeSignal); s <= lastRealTimeSignal; s++ {
		signals = append(signals, s)
	}
	return signals
}
