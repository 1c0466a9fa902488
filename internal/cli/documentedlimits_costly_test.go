//go:build netns

package cli_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"
)

// Only 'make campaign SUITE=limits' runs the tests whose names start with TestCostlyNumber.

// The command connects to Consul through the real network, so this test takes five minutes.
func TestCostlyNumberOfConsulTime(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONSUL_") {
			t.Setenv(name, "")
		}
	}
	run := commandRunner(t)
	importAfter := func(delay time.Duration, key string) error {
		consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			select {
			case <-time.After(delay):
				w.Header().Set("X-Consul-Index", "1")
				fmt.Fprintf(w, `[{"Key":%q,"Value":"YQ==","CreateIndex":1,"ModifyIndex":1}]`, key)
			case <-r.Context().Done():
			}
		}))
		defer consul.Close()
		return run("import", "consul", consul.URL)
	}
	var early, late error
	var imports sync.WaitGroup
	imports.Go(func() { early = importAfter(5*time.Minute-5*time.Second, "early") })
	imports.Go(func() { late = importAfter(5*time.Minute+5*time.Second, "late") })
	imports.Wait()
	noError(t, early)
	noError(t, run("get", "early"))
	wantRefusal(t, late, "read Consul")
	wantRefusal(t, run("get", "late"), "late")
}

// readByApply returns nil if apply reads all files of dir. A default member refuses so large a
// request, so a broken link ends the command after the last file.
func readByApply(t *testing.T, dir string) error {
	defer debug.FreeOSMemory()
	link := filepath.Join(dir, "zz-last")
	noError(t, os.Symlink("missing", link))
	defer os.Remove(link)
	err := commandRunner(t)("apply", "--prefix", "app/", "-f", dir)
	if err == nil {
		t.Fatal("apply has accepted a broken link")
	}
	if strings.Contains(err.Error(), link) {
		return nil
	}
	return err
}

// This test needs 2 GiB of memory.
func TestCostlyNumberOfApplyBytes(t *testing.T) {
	sparse := inputFile(t, "key", "")
	bothSides(t, 2<<30-1, "more than 2147483647 bytes", func(n int) error {
		noError(t, os.Truncate(sparse, int64(n)))
		return readByApply(t, filepath.Dir(sparse))
	})
}

func TestCostlyNumberOfApplyFiles(t *testing.T) {
	dir, files := t.TempDir(), 0
	bothSides(t, 1_000_000, "more than 1,000,000 files", func(n int) error {
		// Hard links are cheaper than new files. Each directory has 1,000 names of one file.
		for ; files < n; files++ {
			group := filepath.Join(dir, fmt.Sprint(files/1000))
			first := filepath.Join(group, "first")
			if files%1000 == 0 {
				noError(t, os.Mkdir(group, 0o700))
				noError(t, os.WriteFile(first, nil, 0o600))
			} else {
				noError(t, os.Link(first, filepath.Join(group, fmt.Sprint(files))))
			}
		}
		return readByApply(t, dir)
	})
}
