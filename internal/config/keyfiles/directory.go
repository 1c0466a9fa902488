// Package keyfiles reads and writes directories with one file per key, and prevents commands from
// replacing each other's files.
package keyfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/config/configfile"
)

// Directory is the content of a directory with one file per key.
type Directory struct {
	Entries []configfile.Entry
	// Ignored contains the paths of skipped files and directories, such as hidden files.
	Ignored []string
	// Empty contains the paths of the subdirectories that have no files. They produce no keys.
	Empty []string
}

// ReadDirectory reads a directory with one file per key. The key is the path of the file, relative
// to the directory and with slashes. The value contains all bytes of the file.
func ReadDirectory(dir string) (Directory, error) {
	r := directoryReader{root: dir, left: configfile.MaxBytes, paths: map[string]string{}, visited: map[string]bool{}}
	if err := r.read("", nil); err != nil {
		return Directory{}, err
	}
	return Directory{Entries: r.entries, Ignored: r.ignored, Empty: r.empty}, nil
}

// maxRepeated limits how many directory entries [ReadDirectory] reads more than once, which happens
// if several symbolic links lead to the same directory. Without the limit, nested links could
// repeat a directory billions of times.
const maxRepeated = 100_000

type directoryReader struct {
	root     string
	entries  []configfile.Entry
	paths    map[string]string // by key
	ignored  []string
	empty    []string
	left     int64           // bytes until configfile.MaxBytes is reached
	visited  map[string]bool // the resolved paths of directories
	repeated int
}

// read reads the directory path, which is relative to r.root. parents contains the resolved paths
// of the enclosing directories, to detect cycles of symbolic links.
func (r *directoryReader) read(path string, parents []string) error {
	dir := filepath.Join(r.root, path)
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	if slices.Contains(parents, resolved) {
		return fmt.Errorf("the symbolic link %s refers to a directory that contains it", dir)
	}
	parents = append(parents, resolved)
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if r.visited[resolved] {
		r.repeated += len(files)
	}
	r.visited[resolved] = true
	if r.repeated > maxRepeated {
		return fmt.Errorf("the symbolic links in %s repeat more than 100,000 files and directories", r.root)
	}
	if len(files) == 0 && path != "" {
		r.empty = append(r.empty, path)
	}
	for _, f := range files {
		name := filepath.Join(path, f.Name())
		if f.Name() == dumpFile {
			return incompleteError(dir)
		}
		if ignoredName(f.Name()) {
			r.ignored = append(r.ignored, name)
			continue
		}
		info, err := os.Stat(filepath.Join(r.root, name)) // follows symbolic links
		switch {
		case err != nil:
			return err
		case info.IsDir():
			err = r.read(name, parents)
		case info.Mode().IsRegular():
			err = r.readFile(name, info)
		default:
			err = fmt.Errorf("%s is neither a file nor a directory", filepath.Join(r.root, name))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *directoryReader) readFile(name string, info fs.FileInfo) error {
	r.left -= info.Size()
	if r.left < 0 {
		return fmt.Errorf("the files in %s have more than %d bytes", r.root, int64(configfile.MaxBytes))
	}
	path := filepath.Join(r.root, name)
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	key := keyOf(filepath.ToSlash(name))
	if first, exists := r.paths[key]; exists {
		return fmt.Errorf("%s: the key %q exists already, in %s", path, key, first)
	}
	if len(r.entries) == configfile.MaxValues {
		return fmt.Errorf("%s contains more than 1,000,000 files", r.root)
	}
	r.paths[key], r.entries = path, append(r.entries, configfile.Entry{Key: key, Value: data, Source: path})
	return nil
}

// dumpFile is the name of a file that marks a directory as incomplete. [WriteDirectory] creates it
// first and removes it last, so it remains after a crash.
const dumpFile = ".concord-dump"

func incompleteError(dir string) error {
	return fmt.Errorf("%s is %w by 'concord dump', or that command was killed: it contains %s, so its files are incomplete",
		dir, ErrInUse, dumpFile)
}

// WriteDirectory writes one file per entry to dir, which must be new or empty. Only the current
// user can read the files, because values can be secrets. If a key cannot be used as a file name,
// WriteDirectory writes no files and returns a [configfile.KeyError]. After a failed write, or if
// ctx ends, it deletes its files. It writes one byte per file to progress.
func WriteDirectory(ctx context.Context, dir string, entries []configfile.Entry, progress io.Writer) error {
	names, err := fileNames(keysOf(entries))
	if err != nil {
		return err
	}
	if err := CheckOutside(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := create(filepath.Join(dir, dumpFile)); errors.Is(err, fs.ErrExist) {
		return incompleteError(dir)
	} else if err != nil {
		return err
	}
	defer os.Remove(filepath.Join(dir, dumpFile))
	if existing, err := os.ReadDir(dir); err != nil {
		return err
	} else if slices.ContainsFunc(existing, func(f fs.DirEntry) bool { return !ignoredName(f.Name()) }) {
		return fmt.Errorf("%s: %w", dir, ErrNotEmpty)
	}
	err = writeFiles(ctx, dir, names, entries, progress)
	if err != nil { // a part of the files would look like a complete configuration
		for _, name := range names {
			top, _, _ := strings.Cut(name, "/")
			_ = os.RemoveAll(filepath.Join(dir, top)) // the first error is the cause
		}
	}
	return err
}

func writeFiles(ctx context.Context, dir string, names []string, entries []configfile.Entry, progress io.Writer) error {
	created := map[string]bool{}
	for i, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		path := filepath.Join(dir, filepath.FromSlash(name))
		if parent := filepath.Dir(path); !created[parent] {
			if err := os.MkdirAll(parent, 0o700); err != nil {
				return err
			}
			created[parent] = true
		}
		if err := os.WriteFile(path, entries[i].Value, 0o600); err != nil {
			return err
		}
		_, _ = progress.Write([]byte{0})
	}
	return nil
}

// ErrNotEmpty means that a configuration cannot be written to a directory, because the directory
// already contains unrelated files.
var ErrNotEmpty = errors.New("the directory is not empty")
