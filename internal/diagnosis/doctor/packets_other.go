//go:build !linux

package doctor

func packetsOf(uintptr) (_ packets, known bool) { return packets{}, false }

func isAcknowledged(uintptr) bool { return true }
