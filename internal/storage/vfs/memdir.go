package vfs

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// memDir is a directory of a [Mem].
type memDir struct {
	current map[string]entry
	durable map[string]entry
}

func newMemDir() *memDir { return &memDir{current: map[string]entry{}, durable: map[string]entry{}} }

func (d *memDir) names() []string { return slices.Sorted(maps.Keys(d.current)) }

// entry is a file or a directory. The zero entry means that a name does not exist.
type entry struct {
	file *inode
	dir  *memDir
}

func (e entry) exists() bool { return e != entry{} }

// place is a name in a directory. dir is nil if the directory does not exist.
type place struct {
	dir  *memDir
	name string
}

func (p place) entry() entry {
	if p.dir == nil {
		return entry{}
	}
	return p.dir.current[p.name]
}

// binding makes a name in a directory refer to a file or subdirectory. Binding a name to the zero
// entry removes the name.
type binding struct {
	at place
	to entry
}

func (b binding) apply(names map[string]entry) {
	if b.to.exists() {
		names[b.at.name] = b.to
	} else {
		delete(names, b.at.name)
	}
}

// nameChange is one atomic change of directory entries. For example, creating a file changes one
// entry, and a rename changes two.
type nameChange struct {
	bindings []binding
	// removed is the empty directory that the change has removed, or nil.
	removed *memDir
}

func (c nameChange) touches(d *memDir) bool {
	return slices.ContainsFunc(c.bindings, func(b binding) bool { return b.at.dir == d })
}

// needs reports whether the directory change c depends on an earlier one. If a simulated crash
// loses the earlier change, it must also lose c. Otherwise, a file could end up with two names, or
// in a removed directory.
func (c nameChange) needs(earlier nameChange) bool {
	for _, b := range earlier.bindings {
		sameName := slices.ContainsFunc(c.bindings, func(own binding) bool { return own.at == b.at })
		if sameName || b.at.dir == c.removed {
			return true
		}
	}
	return false
}

// store makes the change durable.
func (c nameChange) store() {
	for _, b := range c.bindings {
		b.apply(b.at.dir.durable)
	}
}

// dir returns the directory with this clean path, or nil if it does not exist. The root
// and the current directory always exist.
func (m *Mem) dir(name string) *memDir {
	if name != "." && name != "/" {
		return m.place(name).entry().dir
	}
	if m.roots == nil {
		m.roots = map[string]*memDir{}
	}
	if m.roots[name] == nil {
		m.roots[name] = newMemDir()
	}
	return m.roots[name]
}

func (m *Mem) place(name string) place {
	name = memPath(name)
	return place{dir: m.dir(path.Dir(name)), name: path.Base(name)}
}

// allDirs returns the directories in the order of their paths.
func (m *Mem) allDirs() (dirs []*memDir) {
	byPath := map[string]*memDir{}
	var visit func(string, *memDir)
	visit = func(name string, d *memDir) {
		byPath[name] = d
		for child, e := range d.current {
			if e.dir != nil {
				visit(path.Join(name, child), e.dir)
			}
		}
	}
	for name, d := range m.roots {
		visit(name, d)
	}
	for _, name := range slices.Sorted(maps.Keys(byPath)) {
		dirs = append(dirs, byPath[name])
	}
	return dirs
}

func (m *Mem) change(bindings ...binding) { m.record(nameChange{bindings: bindings}) }

func (m *Mem) record(c nameChange) {
	for _, b := range c.bindings {
		b.apply(b.at.dir.current)
	}
	m.unsynced = append(m.unsynced, c)
}

func (m *Mem) changeDurably(b binding) {
	m.change(b)
	m.syncNames(func(c nameChange) bool { return c.bindings[0] == b })
}

// syncNames makes the selected changes of file names durable, together with the earlier changes on
// which they depend.
func (m *Mem) syncNames(selected func(nameChange) bool) {
	var synced, left []nameChange // newest first
	for _, c := range slices.Backward(m.unsynced) {
		needed := slices.ContainsFunc(synced, func(later nameChange) bool { return later.needs(c) })
		if needed || selected(c) {
			synced = append(synced, c)
		} else {
			left = append(left, c)
		}
	}
	for _, c := range slices.Backward(synced) {
		c.store()
	}
	slices.Reverse(left)
	m.unsynced = left
}

// crashNames simulates the effect of a power failure on directories. It randomly undoes unsynced
// creations, renames and deletions. The probability differs for each directory.
func (m *Mem) crashNames(rng *rand.Rand, nextRate func() float64) {
	lost := make([]bool, len(m.unsynced))
	needsLost := func(i int) bool {
		for j, earlier := range m.unsynced[:i] {
			if lost[j] && m.unsynced[i].needs(earlier) {
				return true
			}
		}
		return false
	}
	dirs := m.allDirs()
	for _, c := range m.unsynced {
		if c.removed != nil { // the crash can undo the removal
			dirs = append(dirs, c.removed)
		}
	}
	for _, d := range dirs {
		keep := nextRate()
		for i, c := range m.unsynced {
			if c.bindings[0].at.dir == d {
				lost[i] = needsLost(i) || rng.Float64() >= keep
			}
		}
	}
	for i, c := range m.unsynced {
		lost[i] = lost[i] || needsLost(i) // the earlier change can belong to another directory
		if !lost[i] {
			c.store()
		}
	}
	m.unsynced = nil
	for _, d := range dirs {
		d.current = maps.Clone(d.durable)
	}
}

// MkdirAll implements FS. New directories are durable immediately.
func (m *Mem) MkdirAll(dir string) error {
	if err := m.hook(Op{Kind: OpMkdir, Name: dir}); err != nil {
		return &fs.PathError{Op: "mkdir", Path: dir, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mkdirAll(memPath(dir))
}

func (m *Mem) mkdirAll(dir string) error {
	if m.dir(dir) != nil {
		return nil
	}
	if err := m.mkdirAll(path.Dir(dir)); err != nil {
		return err
	}
	at := m.place(dir)
	if at.entry().exists() {
		return &fs.PathError{Op: "mkdir", Path: dir, Err: syscall.ENOTDIR}
	}
	m.changeDurably(binding{at: at, to: entry{dir: newMemDir()}})
	return nil
}

func (m *Mem) ReadDir(dir string) ([]string, error) {
	if err := m.hook(Op{Kind: OpReadDir, Name: dir}); err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	dir = memPath(dir)
	d := m.dir(dir)
	if d == nil {
		return nil, notExist("open", dir)
	}
	return append([]string{}, d.names()...), nil
}

// Rename implements FS. Like [os.Rename], it does not replace a directory. A sync of either
// directory makes the change durable, as on file systems with a journal.
func (m *Mem) Rename(oldpath, newpath string) error {
	fail := func(err error) error { return &fs.PathError{Op: "rename", Path: oldpath, Err: err} }
	if err := m.hook(Op{Kind: OpRename, Name: oldpath}); err != nil {
		return fail(err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	from, to := m.place(oldpath), m.place(newpath)
	moved, replaced := from.entry(), to.entry()
	switch {
	case !moved.exists() || to.dir == nil:
		return fail(fs.ErrNotExist)
	case replaced.dir != nil:
		return fail(syscall.EEXIST)
	case from == to:
		return nil
	case moved.dir != nil && replaced.file != nil:
		return fail(syscall.ENOTDIR)
	case strings.HasPrefix(memPath(newpath), memPath(oldpath)+"/"):
		return fail(syscall.EINVAL)
	case replaced.file != nil:
		m.unlink(replaced.file)
	}
	m.change(binding{at: to, to: moved}, binding{at: from})
	return nil
}

// Exchange implements the function [Exchange] for files, if CanExchange is set.
func (m *Mem) Exchange(a, b string) error {
	if !m.CanExchange {
		return errors.ErrUnsupported
	}
	if err := m.hook(Op{Kind: OpRename, Name: a}); err != nil {
		return &fs.PathError{Op: "exchange", Path: a, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	first, second := m.place(a), m.place(b)
	if first.entry().file == nil || second.entry().file == nil {
		return notExist("exchange", a)
	}
	m.change(binding{at: first, to: second.entry()}, binding{at: second, to: first.entry()})
	return nil
}

func (m *Mem) Remove(name string) error {
	if err := m.hook(Op{Kind: OpRemove, Name: name}); err != nil {
		return &fs.PathError{Op: "remove", Path: name, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	at := m.place(name)
	e := at.entry()
	switch {
	case !e.exists():
		return notExist("remove", name)
	case e.file != nil:
		m.unlink(e.file)
	case len(e.dir.current) > 0:
		return &fs.PathError{Op: "remove", Path: name, Err: syscall.ENOTEMPTY}
	}
	m.record(nameChange{bindings: []binding{{at: at}}, removed: e.dir})
	return nil
}

func (m *Mem) SyncDir(dir string) error {
	if err := m.hook(Op{Kind: OpSyncDir, Name: dir}); err != nil {
		return &fs.PathError{Op: "sync", Path: dir, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.dir(memPath(dir))
	if d == nil {
		return notExist("sync", dir)
	}
	m.syncNames(func(c nameChange) bool { return c.touches(d) })
	return nil
}

// memPath returns the shortest form of name, with slashes. Callers use filepath.Join, which writes
// backslashes on Windows.
func memPath(name string) string { return path.Clean(filepath.ToSlash(name)) }
