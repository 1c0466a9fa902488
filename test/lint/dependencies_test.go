package lint

import "testing"

// The table mayImport limits only direct imports within this module. These tests cover everything
// that a package links.

func TestDaemonIsBelowCommandLine(t *testing.T) {
	const cli, cobra = module + "/internal/cli", "github.com/spf13/cobra"
	for pattern, forbidden := range map[string][]string{
		"./embedded":            {cli, cobra},
		"./internal/daemon/...": {cli, cobra, "golang.org/x/term"},
	} {
		for _, p := range list(t, pattern) {
			for _, dir := range forbidden {
				if inDirectory(p.ImportPath, dir) {
					t.Errorf("%s depends on %s, which belongs to the command line", pattern, p.ImportPath)
				}
			}
		}
	}
}

func TestClientLinksNoStorage(t *testing.T) {
	const storage = module + "/internal/storage"
	for _, p := range list(t, "./client") {
		isFileSystem := p.ImportPath == storage+"/vfs" // a client saves its profile through it
		if inDirectory(p.ImportPath, storage) && !isFileSystem {
			t.Errorf("package client depends on %s, which only a member needs", p.ImportPath)
		}
	}
}
