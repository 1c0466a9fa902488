package keyfiles

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/config/configfile"
)

// visibleFiles returns the files below dir/path that a program uses, with their paths as keys.
func visibleFiles(t *testing.T, dir, path string) (files []configfile.Entry) {
	t.Helper()
	all, err := os.ReadDir(filepath.Join(dir, path))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		if path == "" && ownName(f.Name()) {
			continue
		}
		if data, err := os.ReadFile(filepath.Join(dir, path, f.Name())); err == nil {
			files = append(files, configfile.Entry{Key: path + f.Name(), Value: data})
		} else {
			files = append(files, visibleFiles(t, dir, path+f.Name()+"/")...)
		}
	}
	return files
}

func TestLocalNames(t *testing.T) {
	for _, c := range []struct{ goos, keys, want string }{
		{"linux", ".htpasswd aux.conf site:443.conf 100% a~ A a x/.current", ".htpasswd aux.conf site:443.conf 100% a~ A a x/.current"},
		{"linux", "../up a/./b /etc/passwd .current .concord-run", "%2E%2E/up a/%2E/b %2Fetc/passwd %2Ecurrent %2Econcord-run"},
		{"linux", "a a/b", "a a%2Fb"},
		{"linux", "a a/b a%2Fb", "a a%2Fb a%252Fb"},
		{"darwin", ".htpasswd site:443.conf A a", ".htpasswd site:443.conf %41 a"},
		{"windows", `.htpasswd aux.conf site:443.conf ..\up`, ".htpasswd %61ux.conf site%3A443.conf %2E.%5Cup"},
	} {
		names, err := localNames(strings.Fields(c.keys), c.goos)
		if got := strings.Join(names, " "); err != nil || got != c.want {
			t.Errorf("%s, %s: got %s, %v; want %s", c.goos, c.keys, got, err, c.want)
		}
	}
}

func TestReplaceDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "config")
	link := dir + "-link"
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Symlink(dir, link)); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(50) {
		entries := oddEntries(seed)
		write := (&Files{Dir: link}).Replace
		if seed%5 >= 2 { // each function follows itself and the other one
			write = (&Files{Dir: link}).Switch
		}
		if err := write(entries, 1); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		names, _ := new(Files).Names(entries)
		for i := range entries {
			entries[i].Key = names[i]
		}
		if got := visibleFiles(t, dir, ""); sortedText(got) != sortedText(entries) {
			t.Fatalf("seed %d: got\n%s\nwant\n%s", seed, sortedText(got), sortedText(entries))
		}
	}
	for _, name := range []string{"file", ".git"} {
		other := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(other, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := (&Files{Dir: filepath.Dir(other)}).Replace(nil, 1); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("a directory that contains %s: got %v, want ErrNotEmpty", name, err)
		}
		if _, err := os.Stat(other); err != nil {
			t.Errorf("Replace has deleted a file of the user: %v", err)
		}
	}
}

// TestSwitchDirectory reads files while their configuration changes. No file may be older than a
// file that was read before it.
func TestSwitchDirectory(t *testing.T) {
	dir := t.TempDir()
	names := []string{"a", "b/c", "b/d", "e"}
	write := func(version int) {
		var entries []configfile.Entry
		for _, name := range names {
			entries = append(entries, configfile.Entry{Key: name, Value: []byte(strconv.Itoa(version))})
		}
		if err := (&Files{Dir: dir}).Switch(entries, 1); err != nil {
			t.Fatal(err)
		}
	}
	const versions = 100
	write(0)
	read := make(chan struct{}) // the reader is never more than one configuration behind
	var reader sync.WaitGroup
	defer reader.Wait()
	defer close(read)
	reader.Go(func() {
		for newest, more := 0, true; more; {
			for _, name := range names {
				text, err := os.ReadFile(filepath.Join(dir, name))
				version, _ := strconv.Atoi(string(text))
				if err != nil || version < newest {
					t.Errorf("%s: got version %d and %v after version %d", name, version, err, newest)
				}
				newest = max(newest, version)
			}
			select {
			case _, more = <-read:
			default:
			}
		}
	})
	for version := range versions {
		write(version + 1)
		read <- struct{}{}
	}
	if all, err := filepath.Glob(filepath.Join(dir, ".files-*")); err != nil || len(all) != 2 {
		t.Errorf("got the subdirectories %v and %v, want the current and the previous one", all, err)
	}
}
