//go:build !linux

package crowds

import "syscall"

func likeEthernet(string, string, syscall.RawConn) error { return nil }
