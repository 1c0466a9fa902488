package etcd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/backup"
)

func TestEtcdCannotCreateItsDirectory(t *testing.T) {
	dir := t.TempDir()
	if err := backup.KeepEtcdOut(dir); err != nil {
		t.Fatal(err)
	}
	if os.MkdirAll(filepath.Join(dir, "member", "snap"), 0o700) == nil {
		t.Error("etcd can create its directory")
	}
	if err := checkNoEtcdData(dir, true); err != nil {
		t.Error(err)
	}
}

func TestDirectoryWithDataOfBothPrograms(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "member", "snap", "db"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := checkNoEtcdData(dir, true); err == nil || !strings.Contains(err.Error(), "both Concord and etcd") {
		t.Errorf("got %v, want an error that names both programs", err)
	}
}
