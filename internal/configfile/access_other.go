//go:build !unix

package configfile

import "io/fs"

func accessOf(info fs.FileInfo) Access { return Access{Mode: new(info.Mode().Perm())} }
