package render

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// pair is a key in the result of ls and tree.
type pair struct {
	// Path is the complete key. Key is the same key without the prefix that the template has asked
	// for.
	Path, Key, Value         string
	CreateIndex, ModifyIndex uint64
	consulPair               `yaml:",inline"`
}

// consulPair contains the metadata that Consul has for each key, but Concord lacks. The fields
// exist so that template functions such as toJSON print them, as in consul-template. A template
// that reads such a field directly gets an error; see [pair].
type consulPair struct {
	LockIndex, Flags uint64
	Session          string
}

var errNoSessions = errors.New("keys have no flags or sessions in Concord")

// LockIndex returns an error.
func (*pair) LockIndex() (any, error) { return nil, errNoSessions }

// Flags returns an error.
func (*pair) Flags() (any, error) { return nil, errNoSessions }

// Session returns an error.
func (*pair) Session() (any, error) { return nil, errNoSessions }

// readPath reads the keys of a path. It also returns the path that it has actually read, which may
// lack the leading slash.
func (e *execution) readPath(path string, read func(context.Context, string) ([]kv.KeyValue, error)) ([]kv.KeyValue, string, error) {
	denied := func(err error) bool { return err != nil && kv.CodeOf(err) == kv.PermissionDenied }
	keys, err := read(e.ctx, path)
	// Many etcd keys start with a slash, but Consul ignores a leading slash. To support both, retry
	// without the slash if nothing was found.
	if short, ok := strings.CutPrefix(path, "/"); ok && len(keys) == 0 && (err == nil || denied(err)) {
		other, otherErr := read(e.ctx, short)
		if denied(err) && otherErr == nil && len(other) == 0 { // keys with the slash may exist, so do not return an empty result
			return nil, path, fmt.Errorf("%w for %q; if you mean %q, remove the slash at the start", err, path, short)
		}
		if !denied(otherErr) {
			keys, path, err = other, short, otherErr
		}
	}
	return keys, path, err
}

// readDirectory is like readPath, but reads a prefix. The directory "/" selects all keys, whether
// or not they start with a slash.
func (e *execution) readDirectory(dir string) ([]kv.KeyValue, string, error) {
	if dir != "/" {
		return e.readPath(dir, e.snapshot.Prefix)
	}
	keys, err := e.snapshot.Prefix(e.ctx, "")
	return keys, "", err
}

func (e *execution) value(path string) (value string, exists bool, err error) {
	path, elsewhere := e.template.cutDatacenter(path)
	if path == "" || path == "/" {
		e.warn("the name of a key is empty, so the key counts as missing")
		return "", false, nil
	}
	keys, path, err := e.readPath(path, e.snapshot.Key)
	missing := len(keys) == 0 || !keyclass.IsSetting(path, &keys[0])
	if err != nil || missing {
		return "", false, cmp.Or(err, elsewhere)
	}
	return string(keys[0].Value), true, nil
}

func (e *execution) key(path string) (string, error) {
	value, exists, err := e.value(path)
	if err == nil && !exists { // also for an empty path, which often comes from an unset variable
		err = &kv.Error{Code: kv.NotFound, Message: fmt.Sprintf("the key %q does not exist", path), Err: kv.ErrKeyNotFound}
	}
	return value, err
}

func (e *execution) keyExists(path string) (bool, error) {
	_, exists, err := e.value(path)
	return exists, err
}

// keyOrDefault returns the value of a key, or fallback if the key is missing or its value is empty.
func (e *execution) keyOrDefault(path, fallback string) (string, error) {
	value, _, err := e.value(path)
	if value == "" {
		value = fallback
	}
	return value, err
}

// oneLevel selects the direct children of a key prefix, and allLevels the keys at any depth below
// it. Both omit names that end with a slash, which are folders of Consul.
func oneLevel(name string) bool  { return name != "" && !strings.Contains(name, "/") }
func allLevels(name string) bool { return name != "" && !strings.HasSuffix(name, "/") }

// list returns a template function that lists the keys below a prefix. If the parameter required is
// true, that function returns an error when it finds no keys.
func (e *execution) list(selects func(name string) bool, required bool) func(string) ([]*pair, error) {
	return func(argument string) ([]*pair, error) {
		if argument == "" { // often from an unset variable
			return nil, errors.New(`the prefix is empty; to list all keys, write "/"`)
		}
		dir, elsewhere := e.template.cutDatacenter(argument)
		keys, prefix, err := e.readDirectory(strings.TrimSuffix(dir, "/") + "/")
		if err == nil && len(keys) == 0 {
			err = elsewhere
		}
		if err != nil {
			return nil, err
		}
		pairs := []*pair{}
		for _, k := range keys {
			path := string(k.Key)
			name := strings.TrimLeft(path[len(prefix):], "/")
			if selects(name) && keyclass.IsSetting(prefix, &k) {
				pairs = append(pairs, &pair{
					Path: path, Key: name, Value: string(k.Value), CreateIndex: uint64(k.CreateRevision), ModifyIndex: uint64(k.ModRevision),
				})
			}
		}
		if required && len(pairs) == 0 {
			return nil, &kv.Error{Code: kv.NotFound, Message: fmt.Sprintf("%q contains no keys", argument), Err: kv.ErrKeyNotFound}
		}
		return pairs, nil
	}
}

// byKey groups keys by the part before their first slash. It omits keys without a slash.
func byKey(pairs []*pair) map[string]map[string]*pair {
	groups := map[string]map[string]*pair{}
	for _, p := range pairs {
		inner := *p
		group, rest, _ := strings.Cut(p.Key, "/")
		inner.Key = rest
		if rest == "" {
			continue
		}
		if groups[group] == nil {
			groups[group] = map[string]*pair{}
		}
		groups[group][rest] = &inner
	}
	return groups
}

func explode(pairs []*pair) (map[string]any, error) {
	flat := make(map[string]any, len(pairs))
	for _, p := range pairs {
		if _, exists := flat[p.Key]; exists { // app/a and app//a
			return nil, fmt.Errorf("%q and another key both have the name %q", p.Path, p.Key)
		}
		flat[p.Key] = p.Value
	}
	return explodeMap(flat)
}

var errValueAndMap = errors.New("a name cannot have both a value and further levels")

// explodeMap splits the keys of a map at slashes, and returns nested maps. For example, {"a/b": 1}
// becomes {"a": {"b": 1}}.
func explodeMap(flat map[string]any) (map[string]any, error) {
	root := map[string]any{}
	for _, path := range sortedNames(flat) { // a name precedes the names below it
		level, names := root, strings.Split(path, "/")
		for i, name := range names[:len(names)-1] {
			if _, exists := level[name]; !exists {
				level[name] = map[string]any{}
			}
			var ok bool
			level, ok = level[name].(map[string]any)
			if !ok {
				return nil, fmt.Errorf("%q and %q: %w", strings.Join(names[:i+1], "/"), path, errValueAndMap)
			}
		}
		if name := names[len(names)-1]; name != "" {
			level[name] = flat[path]
		}
	}
	return root, nil
}
