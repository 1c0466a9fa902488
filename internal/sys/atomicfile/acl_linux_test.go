package atomicfile

import (
	"bytes"
	"encoding/binary"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReplaceKeepsACL(t *testing.T) {
	// Version 2; the owner can read and write, the current user can read by name, and the group has
	// no access.
	acl := []byte{2, 0, 0, 0}
	const noID = 1<<32 - 1
	for _, e := range [][3]uint32{{1, 6, noID}, {2, 4, uint32(os.Geteuid())}, {4, 0, noID}, {16, 4, noID}, {32, 0, noID}} {
		acl = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(acl, e[0]|e[1]<<16), e[2])
	}
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	replace := func(name, content string, access Access) ([]byte, fs.FileMode) {
		t.Helper()
		path := filepath.Join(dir, name)
		_, err := Output{Path: path, Access: access}.Replace([]byte(content), func(string) error { return nil })
		must(err)
		info, err := os.Stat(path)
		must(err)
		got := make([]byte, 100)
		n, _ := unix.Getxattr(path, "system.posix_acl_access", got) // fails without a list
		return got[:max(n, 0)], info.Mode()
	}
	replace("with", "1", Access{})
	replace("without", "1", Access{})
	must(unix.Setxattr(filepath.Join(dir, "with"), "system.posix_acl_access", acl, 0))
	if got, mode := replace("with", "2", Access{}); !bytes.Equal(got, acl) || mode != 0o640 {
		t.Errorf("got the list %x and the mode %v, want %x and 0640", got, mode, acl)
	}
	if _, mode := replace("with", "3", Access{Mode: new(fs.FileMode(0o600))}); mode != 0o600 {
		t.Errorf("got the mode %v, want 0600", mode)
	}
	must(unix.Setxattr(dir, "system.posix_acl_default", acl, 0))
	if got, _ := replace("without", "2", Access{}); len(got) != 0 {
		t.Errorf("a file without a list received %x from its directory", got)
	}
}
