//go:build !linux

package doctor

func packetsOf(uintptr) (_ packets, known bool) { return packets{}, false }
