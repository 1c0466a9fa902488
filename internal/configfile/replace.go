package configfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// ownerFile marks a directory whose content [ReplaceDirectory] may delete.
const ownerFile = ".concord-run"

// ReplaceDirectory makes the files in dir equal to the entries, and deletes all other files. dir must be new,
// empty, or written by ReplaceDirectory; otherwise the error is [ErrNotEmpty]. It replaces one file after
// the other. While a program reads the files, use [SwitchDirectory] instead.
func ReplaceDirectory(dir string, entries []Entry) error {
	names, err := namesOf(entries)
	if err != nil {
		return err
	}
	if dir, err = ownDirectory(dir); err != nil {
		return err
	}
	// Delete first, because a new directory can have the name of an old file.
	if err := deleteOthers(dir, names); err != nil {
		return err
	}
	for i, name := range names {
		if err := replaceFile(filepath.Join(dir, filepath.FromSlash(name)), entries[i].Value); err != nil {
			return err
		}
	}
	return nil
}

// ownDirectory creates dir and its marker file if needed. It returns dir with symlinks resolved.
func ownDirectory(dir string) (string, error) {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil { // otherwise dir does not exist
		dir = resolved
	}
	owner := filepath.Join(dir, ownerFile)
	_, err := os.Stat(owner)
	if errors.Is(err, fs.ErrNotExist) {
		if err = createEmpty(dir); err == nil {
			err = os.WriteFile(owner, []byte("'concord run --files' replaces all files in this directory.\n"), 0o600)
		}
	}
	return dir, err
}

// createEmpty creates dir if it does not exist. If dir contains any file, also a hidden one, the error is
// [ErrNotEmpty].
func createEmpty(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	existing, err := os.ReadDir(dir)
	if err == nil && len(existing) > 0 {
		err = fmt.Errorf("%s contains %q: %w", dir, existing[0].Name(), ErrNotEmpty)
	}
	return err
}

// CheckNames returns a [KeyError] if the key of an entry cannot be converted to a file name.
func CheckNames(entries []Entry) error {
	_, err := namesOf(entries)
	return err
}

func namesOf(entries []Entry) ([]string, error) {
	keys := make([]string, len(entries))
	for i := range entries {
		keys[i] = entries[i].Key
	}
	return fileNames(keys)
}

func deleteOthers(dir string, names []string) error {
	retained := map[string]bool{".": true}
	files := map[string]bool{}
	for _, name := range names {
		files[name] = true
		for end := len(name); end > 0; end = strings.LastIndexByte(name[:end], '/') {
			retained[name[:end]] = true
		}
	}
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		name = filepath.ToSlash(name)
		switch {
		case name == ownerFile, retained[name] && d.IsDir() != files[name] && d.Type() != fs.ModeSymlink:
			return nil
		case !d.IsDir():
			return os.Remove(path)
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		return fs.SkipDir
	})
}

// replaceFile writes a file, unless it has the content already. A reader sees the old or the new content.
func replaceFile(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && string(old) == string(data) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".concord-*") // readable only by this user
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
