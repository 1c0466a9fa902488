package config

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// fill sets the fields of the struct to which target points, and reports whether any key matches a
// field. It returns the errors of all keys.
func fill(target any, prefix string, keys map[string]kv.KeyValue) (found bool, _ error) {
	v := reflect.ValueOf(target).Elem()
	if v.Kind() != reflect.Struct {
		return false, kv.Errorf(kv.InvalidArgument, "config: the type %v is not a struct; use BindJSON for a single key", v.Type())
	}
	f := filler{prefix: prefix, keys: keys, names: slices.Sorted(maps.Keys(keys))}
	found = f.fields(v, "", nil)
	return found, errors.Join(f.errs...)
}

// filler fills a Go value, such as a struct, from the keys of the store. Each method reports
// whether it has found a matching key. The methods take key names such as "db/port", and paths such
// as "db/" or "". Both are relative to filler.prefix.
type filler struct {
	prefix string
	keys   map[string]kv.KeyValue
	names  []string // of keys, sorted
	errs   []error
}

func (f *filler) fail(name string, t reflect.Type, err error) {
	f.errs = append(f.errs, invalidValue(f.prefix+name, t, err))
}

func (f *filler) below(path string) []string {
	from, _ := slices.BinarySearch(f.names, path)
	to := from
	for to < len(f.names) && strings.HasPrefix(f.names[to], path) {
		to++
	}
	return f.names[from:to]
}

// The method value loads one configuration setting into v, and reports whether the setting exists.
// For example, it reads "db" from the key "db", or from keys such as "db/port".
func (f *filler) value(v reflect.Value, name string) bool {
	path := name + "/"
	names := f.below(path)
	if k, ok := f.keys[name]; ok {
		hidesKeys := len(k.Value) == 0 && len(names) > 0 && hasParts(v.Type())
		if hidesKeys {
			f.fail(name, v.Type(), errors.New("the key is empty, which means null, but has keys below it"))
		} else if err := decode(v, k.Value); err != nil {
			f.fail(name, v.Type(), err)
		}
		return true
	}
	if len(names) == 0 || decodesText(v.Type()) {
		return false
	}
	switch v.Kind() {
	case reflect.Struct:
		return f.fields(v, path, nil)
	case reflect.Map:
		return f.elements(v, path, names)
	case reflect.Pointer:
		return fillPointer(v, func(target reflect.Value) bool { return f.value(target, name) })
	case reflect.Interface:
		if v.NumMethod() == 0 {
			m, _ := v.Interface().(map[string]any)
			found := f.elements(reflect.ValueOf(&m).Elem(), path, names)
			v.Set(reflect.ValueOf(m))
			return found
		}
	case reflect.Slice, reflect.Array:
		f.fail(names[0], v.Type(), errors.New("a list is one key that contains JSON, not one key per element"))
	}
	return false
}

// fillPointer lets the callback fill a copy of the value that p points to. If the callback returns
// true, p is set to point to the copy.
func fillPointer(p reflect.Value, fill func(target reflect.Value) bool) bool {
	target := copyTarget(p)
	found := fill(target.Elem())
	if found {
		p.Set(target)
	}
	return found
}

// fields loads the struct v from the keys under the given path. The last argument lists the struct
// types that embed v.
func (f *filler) fields(v reflect.Value, path string, outer []reflect.Type) (found bool) {
	// Skip a struct type that embeds a pointer to itself, to avoid an endless recursion.
	if slices.Contains(outer, v.Type()) {
		return false
	}
	outer = append(outer, v.Type())
	for i := range v.NumField() {
		field := v.Type().Field(i)
		name, stored := fieldName(field)
		_, hasKey := f.keys[path+name]
		ownKey := hasKey && field.IsExported() && (field.Type.Kind() == reflect.Pointer || decodesText(field.Type))
		switch {
		case !stored:
		case isEmbedded(field) && field.Tag.Get("json") == "" && !ownKey:
			found = f.embedded(v.Field(i), path, outer) || found
		case field.IsExported():
			found = f.value(v.Field(i), path+name) || found
		case isEmbedded(field):
			found = f.embedded(v.Field(i), path+name+"/", outer) || found
		}
	}
	return found
}

func (f *filler) embedded(v reflect.Value, path string, outer []reflect.Type) bool {
	if v.Kind() == reflect.Struct {
		return f.fields(v, path, outer)
	}
	if v.CanSet() {
		return fillPointer(v, func(target reflect.Value) bool { return f.fields(target, path, outer) })
	}
	if f.fields(reflect.New(v.Type().Elem()).Elem(), path, outer) {
		f.fail(path, v.Type(), errors.New("an embedded pointer to an unexported struct cannot be set; embed the struct itself"))
	}
	return false
}

// elements fills a copy of the Go map v from the given store keys. For example, with the path
// "ports/", the key "ports/http" sets the map element "http".
func (f *filler) elements(v reflect.Value, path string, names []string) (found bool) {
	t, out := v.Type(), copyMap(v)
	used := map[any]string{} // the name for each key of the map
	for _, name := range names {
		name = f.elementName(t.Elem(), path, name)
		key := reflect.New(t.Key()).Elem()
		if err := decodeName(key, name[len(path):]); err != nil {
			f.fail(name, t, err)
			continue
		}
		if other, exists := used[key.Interface()]; exists {
			if other != name {
				f.fail(name, t, errors.New("its name means the same element as the key "+f.prefix+other))
			}
			continue
		}
		used[key.Interface()] = name
		element := reflect.New(t.Elem()).Elem()
		if old := out.MapIndex(key); old.IsValid() {
			element.Set(old)
		}
		if f.value(element, name) {
			out.SetMapIndex(key, element)
			found = true
		}
	}
	if found {
		v.Set(out)
	}
	return found
}

// elementName returns the path of the map element to which a store key belongs. t is the map's
// element type. For example, a map is stored under "m/", and the key is "m/a/b". For a map of
// structs, the result is "m/a", and b is a field. For a map of strings, it is "m/a/b".
func (f *filler) elementName(t reflect.Type, path, name string) string {
	first, _, _ := strings.Cut(name[len(path):], "/")
	_, ownKey := f.keys[path+first]
	t = withoutPointers(t)
	if hasParts(t) || t.Kind() == reflect.Interface && !ownKey {
		return path + first
	}
	return name
}

// hasParts reports whether a value of type t is filled from several keys of the form NAME/PART, as
// a struct or a map is.
func hasParts(t reflect.Type) bool {
	t = withoutPointers(t)
	return !decodesText(t) && (t.Kind() == reflect.Struct || t.Kind() == reflect.Map)
}

// fieldName returns the key name for the struct field f: the name in its JSON tag, or else its own
// name in lower case. The second result is false if the tag is "-".
func fieldName(f reflect.StructField) (name string, stored bool) {
	tag := f.Tag.Get("json")
	name, _, _ = strings.Cut(tag, ",")
	if name == "" {
		name = strings.ToLower(f.Name)
	}
	return name, tag != "-"
}

func isEmbedded(f reflect.StructField) bool {
	return f.Anonymous && withoutPointers(f.Type).Kind() == reflect.Struct
}

func withoutPointers(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}
