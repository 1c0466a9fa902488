//go:build !linux

package limits

func socketTraffic(Conn) int64 { return 0 }
