// Package stored tests that the files of all releases still open. README.md describes the samples.
package stored

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// A release is named by its commit, because two have the version 0.1.0.
type release string

// releases lists all releases, oldest first.
var releases = []release{
	"97e1580",  // 0.1.0: state format 5, level 1
	"a1e7b4b0", // 0.1.0: layouts below _concord/
	"0d2ee2be", // 0.2.0: format 6, level 2
	"44bcdec4", // 0.3.0: format 7, level 3
	"bdbc6257", // 0.4.0: format 8, level 4
	"f068fbe3", // 0.5.0: wal/end
	"72494a3f", // 0.6.0: records of revocations
	"8b62ebde", // 0.7.0: level 5
	"d6a10fdc", // 0.8.0
}

// The first release with each kind of data.
const (
	firstRelease  release = "97e1580"
	firstServices release = "a1e7b4b0"
	firstHistory  release = "0d2ee2be"
	firstQueues   release = "0d2ee2be"
	firstSchedule release = "0d2ee2be"
	firstProfiles release = "0d2ee2be"
	firstRules    release = "44bcdec4" // quotas and schemas
	firstCaches   release = "44bcdec4"
	firstRotation release = "44bcdec4"
	firstGoCache  release = "d6a10fdc" // the format is that of --cache
)

// since reports whether r is the release first or a later one.
func (r release) since(first release) bool {
	return slices.Index(releases, r) >= slices.Index(releases, first)
}

// TestMain makes the test binary also the program concord.
func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"concord": func() { os.Exit(cli.Main()) }})
}

func TestEveryArchiveIsListed(t *testing.T) {
	archives, err := filepath.Glob(filepath.Join("testdata", "*.tar.gz"))
	must(t, err)
	for _, archive := range archives {
		r := release(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"))
		if !slices.Contains(releases, r) {
			t.Errorf("no test opens %s; add it to releases", archive)
		}
	}
}

// forReleases runs test for the release first and each later one. dir is a copy of its samples.
func forReleases(t *testing.T, first release, test func(t *testing.T, r release, dir string)) {
	t.Parallel()
	for _, r := range releases[slices.Index(releases, first):] {
		t.Run(string(r), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			extract(t, filepath.Join("testdata", string(r)+".tar.gz"), dir)
			test(t, r, dir)
		})
	}
}

// extract unpacks a tar.gz archive of directories and files, with their modes.
func extract(t *testing.T, archive, dir string) {
	t.Helper()
	file, err := os.Open(archive)
	must(t, err)
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	must(t, err)
	r := tar.NewReader(unzipped)
	for {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(t, err)
		path := filepath.Join(dir, filepath.FromSlash(header.Name))
		mode := header.FileInfo().Mode()
		if mode.IsDir() {
			must(t, os.Mkdir(path, mode.Perm()))
			continue
		}
		data, err := io.ReadAll(r)
		must(t, err)
		must(t, os.WriteFile(path, data, mode.Perm()))
	}
}

// command returns a command of the current program. It runs in dir, and sees no settings or
// profiles of this machine.
func command(dir string, args ...string) *exec.Cmd {
	cmd := exec.Command("concord", args...)
	cmd.Dir = dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + dir,
		envvar.ProfileDir + "=" + filepath.Join(dir, "profiles"),
		"AWS_EC2_METADATA_DISABLED=true",
	}
	return cmd
}

// run runs a command that must succeed, and returns its standard output.
func run(t *testing.T, dir string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := command(dir, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("concord %s: %v\n%s", strings.Join(args, " "), err, stderr.String())
	}
	return string(out)
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(data)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}
