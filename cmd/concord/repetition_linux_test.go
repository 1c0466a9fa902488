package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/test/harness/need"
)

// A caller without the role root leaves the same state as an interruption after the removal.
func TestRepeatedRemovalRevokesTokens(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, do := s.startAlone()
	n2 := s.machine("n2")
	n2.start(n2.joinArgs(do(0, "", "cluster invite"))).await("n2 joined prod")
	s.check(n2.process.Terminate())
	s.saveSecret("operator", do(0, "", "token create --role concord:cluster"))
	do(0, "may still be valid", "cluster remove n2 --token-file operator")
	do(0, "", "cluster add 127.0.0.1:1 --name n3") // never starts, and so has no tokens

	do(3, "(?s)Revoked its tokens: machine-n2.*member not found", "cluster remove n2")
	n1.root(3, "", "token", "revoke", "machine-n2")
	do(3, "^concord: .*member not found", "cluster remove n2")
}

// The tokens of a machine keep the name with which it has joined.
func TestRemovalOfFormerNameRevokesNothing(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, do := s.startAlone()
	n2 := s.machine("n2")
	invitation := do(0, "", "cluster invite")
	n2.start(n2.joinArgs(invitation)).await("n2 joined prod")
	s.check(n2.process.Terminate())
	settings := strings.Replace(s.read(n2.home, "concord.yaml"), "name: n2", "name: renamed", 1)
	s.check(os.WriteFile(filepath.Join(n2.home, "concord.yaml"), []byte(settings), 0o600))
	n2.name = "renamed"
	n2.start(n2.joinArgs(invitation))
	s.until("renamed", "cluster", "members", "--profile", n1.home)

	do(3, "(?s)member not found.*renamed.*token revoke --machine n2", "cluster remove n2")
	n2.root(0, "", "put", "key", "value")
}

// abandonWrite leaves the temporary file of a write to path, as a killed process does.
func abandonWrite(path string) {
	var writer sync.WaitGroup
	writer.Go(func() {
		_ = atomicfile.Write(path, atomicfile.Options{}, func(f *os.File) error {
			defer f.Close()
			runtime.Goexit()
			return nil
		})
	})
	writer.Wait()
}

func TestRepeatedInitCompletesRestore(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	old, do := s.startAlone()
	do(0, "", "put key restored")
	do(0, "", "backup create saved")
	s.check(old.process.Terminate())

	// The command saves its state, and is killed when it has opened the backup.
	m := s.machine("new")
	source := filepath.Join(s.dir, "source")
	s.check(syscall.Mkfifo(source, 0o600))
	m.start(m.initArgs("--restore", source))
	pipe, err := os.OpenFile(source, os.O_WRONLY, 0)
	s.check(err)
	defer pipe.Close()
	m.process.Kill()
	s.check(os.Rename(filepath.Join(s.dir, "saved"), source))

	// Add what a later kill leaves.
	complete := filepath.Join(m.dataDir(), datadir.CompleteDir)
	s.check(os.RemoveAll(m.dataDir()))
	s.run(0, "", "", "backup", "restore", source, "--name", m.name, "--data-dir", complete)
	s.check(os.Remove(filepath.Join(complete, "LOCK")))
	abandonWrite(filepath.Join(m.home, "setup.json"))

	m.start(m.initArgs("--restore", source)).await("Started new")
	m.root(0, "^restored", "get", "key")
	left, err := filepath.Glob(filepath.Join(m.home, ".concord-*.tmp"))
	s.check(err)
	if len(left) > 0 {
		t.Errorf("the files %q remain; want no temporary file", left)
	}
}
