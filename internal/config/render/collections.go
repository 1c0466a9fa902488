package render

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"text/template"

	"github.com/concord-kv/concord/internal/config/configfile"
)

func collectionFunctions() template.FuncMap {
	return template.FuncMap{
		"byKey": byKey, "explode": explode, "explodeMap": explodeMap,
		"mergeMap":             mergeMaps(false),
		"mergeMapWithOverride": mergeMaps(true),
		"in":                   in,
		"contains":             func(item, list any) bool { return in(list, item) },
		"containsAll":          countItems(func(found, all int) bool { return found == all }),
		"containsAny":          countItems(func(found, _ int) bool { return found > 0 }),
		"containsNone":         countItems(func(found, _ int) bool { return found == 0 }),
		"containsNotAll":       countItems(func(found, all int) bool { return found < all }),
	}
}

func sortedNames(m map[string]any) []string { return slices.Sorted(maps.Keys(m)) }

// in reports whether a list contains an item, or a text contains another text.
func in(list, item any) bool {
	l, want := reflect.ValueOf(list), reflect.ValueOf(item)
	if l.Kind() == reflect.String {
		return want.Kind() == reflect.String && strings.Contains(l.String(), want.String())
	}
	for i := 0; l.Kind() == reflect.Slice && i < l.Len(); i++ {
		got := reflect.ValueOf(l.Index(i).Interface())
		switch {
		case got.Kind() == reflect.String && want.Kind() == reflect.String && got.String() == want.String(),
			got.CanInt() && want.CanInt() && got.Int() == want.Int(),
			got.CanFloat() && want.CanFloat() && got.Float() == want.Float():
			return true
		}
	}
	return false
}

// countItems returns a template function that counts how many of the given items a list contains.
// The function decide receives this count and the number of items, and computes the result.
func countItems(decide func(found, all int) bool) func(items, list any) (bool, error) {
	return func(items, list any) (bool, error) {
		v, found := reflect.ValueOf(items), 0
		if v.Kind() != reflect.Slice {
			return false, errors.New("the first argument must be a list")
		}
		for i := range v.Len() {
			if in(list, v.Index(i).Interface()) {
				found++
			}
		}
		return decide(found, v.Len()), nil
	}
}

// mergeMaps returns a template function that merges its second map into its first. The first map is
// modified in place. Templates written for consul-template rely on this: they merge in a loop and
// ignore the result.
func mergeMaps(override bool) func(base, other map[string]any) (map[string]any, error) {
	return func(base, other map[string]any) (map[string]any, error) {
		if base == nil {
			base = map[string]any{}
		}
		if err := merge(reflect.ValueOf(base), reflect.ValueOf(other), override, 0); err != nil {
			return nil, err
		}
		return base, checkEncodable(reflect.ValueOf(other), 0, configfile.YAML) // other can contain base
	}
}

// merge recursively copies the entries of the second map into the first. If override is false, it
// replaces only values that Go templates treat as empty, such as "" and 0.
func merge(base, other reflect.Value, override bool, depth int) error {
	if depth > maxDepth {
		return errDeep
	}
	for name, value := range other.Seq2() { // the order has no effect
		if name.Kind() == reflect.Interface && !name.IsNil() {
			name = name.Elem()
		}
		if !name.Type().AssignableTo(base.Type().Key()) || !value.Type().AssignableTo(base.Type().Elem()) {
			return fmt.Errorf("the name %v or its value has another type than those of the first map", name)
		}
		var old any
		if found := base.MapIndex(name); found.IsValid() {
			old = found.Interface()
		}
		first, second := reflect.ValueOf(old), reflect.ValueOf(value.Interface())
		switch isSet, _ := template.IsTrue(old); {
		case isSet && first.Kind() == reflect.Map && second.Kind() == reflect.Map:
			if err := merge(first, second, override, depth+1); err != nil {
				return err
			}
		case override, !isSet && second.IsValid():
			base.SetMapIndex(name, value)
		}
	}
	return nil
}

// scratch contains the variables of one execution of a template. The methods that set a variable
// return "", so that calling them prints nothing.
type scratch map[string]any

// Key reports whether a variable exists.
func (s scratch) Key(name string) bool {
	_, exists := s[name]
	return exists
}

// Get returns the value of a variable, or nil.
func (s scratch) Get(name string) any { return s[name] }

// Set sets a variable.
func (s scratch) Set(name string, value any) string {
	s[name] = value
	return ""
}

// SetX sets a variable unless it exists.
func (s scratch) SetX(name string, value any) string {
	if !s.Key(name) {
		s[name] = value
	}
	return ""
}

// MapSet sets an element of the map in a variable.
func (s scratch) MapSet(name, element string, value any) (string, error) {
	return s.setElement(scratch.Set, name, element, value)
}

// MapSetX sets s[name][element] = value, unless that element already exists. It creates the map
// s[name] if necessary.
func (s scratch) MapSetX(name, element string, value any) (string, error) {
	return s.setElement(scratch.SetX, name, element, value)
}

func (s scratch) setElement(set func(scratch, string, any) string, name, element string, value any) (string, error) {
	s.SetX(name, map[string]any{})
	m, ok := s[name].(map[string]any)
	if !ok {
		return "", fmt.Errorf("%q is not a map", name)
	}
	set(m, element, value)
	return "", checkEncodable(reflect.ValueOf(value), 0, configfile.YAML) // the value can contain the map
}

// MapValues returns the values of the map that the named template variable holds, in the order of
// their map keys.
func (s scratch) MapValues(name string) (values []any) {
	m, _ := s[name].(map[string]any)
	for _, element := range sortedNames(m) {
		values = append(values, m[element])
	}
	return values
}
