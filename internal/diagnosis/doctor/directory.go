package doctor

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// directory describes a data directory at the start of its member.
type directory struct {
	Path  string `json:"path"`
	Holds string `json:"holds,omitempty"` // besides the data of the member
}

// inspectDirectory ignores what it cannot read. It names no unrelated file.
func inspectDirectory(path string) *directory {
	exists := func(name, below string) bool {
		_, err := os.Stat(filepath.Join(path, name, below))
		return err == nil
	}
	names, _ := datadir.Contents(vfs.OS(), path)
	own, _ := datadir.DataNames(vfs.OS(), path)
	d := &directory{Path: path}
	for _, name := range names {
		switch {
		case slices.Contains(own, name), strings.HasPrefix(name, "used-token-"):
		case exists(name, memberfile.Name):
			d.Holds = fmt.Sprintf("the data of a member in the subdirectory %q", name)
		case name == "member" && exists(name, "snap/db"):
			d.Holds = "data of etcd (member/snap/db) that Concord does not read"
		case d.Holds == "":
			d.Holds = "other files"
		}
	}
	return d
}

// explainEmptyStart completes the finding of the other members, which cannot see the directory.
func (d *directory) explainEmptyStart(f *kv.Finding) {
	if d.Holds == "" {
		diagnosis.AddEvidence(f, "it now uses %s", d.Path)
		return
	}
	diagnosis.AddEvidence(f, "its data directory %s holds %s", d.Path, d.Holds)
	diagnosis.Advise(f, "check its setting data-dir and its volume before another member restarts in this way; "+
		"once it has joined, it has a new copy")
}
