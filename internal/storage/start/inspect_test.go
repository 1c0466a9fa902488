package start

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// diskWith returns a disk whose directory "data" has file as the current and the previous identity.
func diskWith(t *testing.T, file memberfile.File) *vfs.Mem {
	t.Helper()
	fs := &vfs.Mem{CanExchange: true}
	must(t, fs.MkdirAll("data"))
	for range 2 {
		must(t, memberfile.Save(fs, "data", file))
	}
	return fs
}

// A member that wrongly counts as new could form a second cluster.
func TestPreviousIdentityShowsThatDirectoryWasUsed(t *testing.T) {
	for name, tc := range map[string]struct {
		previous memberfile.File
		want     State
	}{
		"first start":           {memberfile.File{ID: 1}, New},
		"member":                {memberfile.File{ID: 1, ClusterID: 2}, LostIdentity},
		"joining":               {memberfile.File{ID: 1, JoinOnly: true}, LostIdentity},
		"joining at an address": {memberfile.File{ID: 1, RejoinAt: []string{"a"}}, LostIdentity},
	} {
		fs := diskWith(t, tc.previous)
		must(t, fs.Remove(filepath.Join("data", memberfile.Name)))
		facts, _, err := Inspect(fs, "data")
		must(t, err)
		if got := Decide(facts, Options{}).State; got != tc.want {
			t.Errorf("%s: state %d for %+v, want %d", name, got, facts, tc.want)
		}
	}
}

func TestOtherBranchIsAConflict(t *testing.T) {
	fs := diskWith(t, memberfile.File{ID: 1, ClusterID: 2})
	expect := func(name string, want bool) {
		t.Helper()
		facts, _, err := Inspect(fs, "data")
		must(t, err)
		if facts.Conflict != want {
			t.Errorf("%s: Conflict is %v, want %v", name, facts.Conflict, want)
		}
	}
	expect("no file", false)
	must(t, memberfile.SaveBranches(fs, "data", memberfile.Branches{Recoveries: []memberfile.Recovery{{ID: 5, Member: 1}}}))
	expect("only a recovery", false)
	must(t, memberfile.SaveBranches(fs, "data", memberfile.Branches{Others: []memberfile.Other{{Member: 3}}}))
	expect("member on another branch", true)
	must(t, fs.WriteFile(filepath.Join("data", memberfile.BranchesName), []byte("{")))
	expect("damaged file", true)
}

func TestDamagedIdentityIsNeverNew(t *testing.T) {
	fs := diskWith(t, memberfile.File{ID: 1})
	must(t, fs.WriteFile(filepath.Join("data", memberfile.Name), []byte("{")))
	facts, identityErr, err := Inspect(fs, "data")
	if err != nil || identityErr == nil || Decide(facts, Options{}).State != LostIdentity {
		t.Errorf("got %+v with the errors %v and %v, want a lost identity", facts, identityErr, err)
	}
}

// The file may be intact, so the member must neither discard its data nor count as new.
func TestFailedReadOfIdentityEndsTheStart(t *testing.T) {
	fs := diskWith(t, memberfile.File{ID: 1, ClusterID: 2})
	fs.Hook = func(op vfs.Op) error {
		if filepath.Base(op.Name) == memberfile.Name {
			return syscall.EMFILE
		}
		return nil
	}
	if _, _, err := Inspect(fs, "data"); !errors.Is(err, syscall.EMFILE) {
		t.Errorf("got the error %v, want that of the read", err)
	}
}

func TestValidIdentityWinsOverThePreviousOne(t *testing.T) {
	fs := diskWith(t, memberfile.File{ID: 1, ClusterID: 2})
	must(t, memberfile.Save(fs, "data", memberfile.File{ID: 1, ClusterID: 2, LogLost: true}))
	facts, _, err := Inspect(fs, "data")
	if err != nil || !facts.File.LogLost {
		t.Errorf("got %+v and the error %v, want the current file", facts.File, err)
	}
}

func TestOtherFilesShowThatDirectoryWasUsed(t *testing.T) {
	for name, want := range map[string]State{
		"wal/a": LostIdentity, "snap/a": LostIdentity, memberfile.BranchesName: LostIdentity, "history/1.seg": LostIdentity, "notes": New,
	} {
		fs, path := &vfs.Mem{}, filepath.Join("data", name)
		must(t, fs.MkdirAll(filepath.Dir(path)))
		must(t, fs.WriteFile(path, nil))
		facts, _, err := Inspect(fs, "data")
		must(t, err)
		if got := Decide(facts, Options{}).State; got != want {
			t.Errorf("%s: state %d, want %d", name, got, want)
		}
	}
}
