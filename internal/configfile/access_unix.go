//go:build unix

package configfile

import (
	"io/fs"
	"syscall"
)

func accessOf(info fs.FileInfo) Access {
	a := Access{Mode: new(info.Mode().Perm())}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		a.UID, a.GID = new(int(stat.Uid)), new(int(stat.Gid))
	}
	return a
}
