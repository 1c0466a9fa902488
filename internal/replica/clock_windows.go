package replica

import "golang.org/x/sys/windows"

// boottime returns a monotonic time in nanoseconds that keeps advancing while the computer is
// suspended.
func boottime() int64 { return int64(windows.DurationSinceBoot()) }
