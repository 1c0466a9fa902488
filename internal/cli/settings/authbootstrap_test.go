package settings

import (
	"os"
	"path/filepath"
	"testing"
)

// A script can wait for the file, and a crash can interrupt its write.
func TestGeneratedRootTokenIsNeverIncomplete(t *testing.T) {
	for range 50 {
		f := &authBootstrap{generatedFile: filepath.Join(t.TempDir(), RootTokenFileName)}
		written := make(chan error, 1)
		go func() {
			_, _, _, err := f.rootToken()
			written <- err
		}()
		for len(written) == 0 {
			if data, err := os.ReadFile(f.generatedFile); err == nil && len(data) == 0 {
				t.Error("the file is empty")
				break
			}
		}
		if err := <-written; err != nil || t.Failed() {
			t.Fatal(err)
		}
	}
}
