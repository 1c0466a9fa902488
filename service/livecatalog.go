package service

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// liveCatalog is the [Catalog] of one service that changes. It derives each state from the one
// before, because sorting and comparing all instances costs far more than copying them.
type liveCatalog struct {
	name    string
	catalog Catalog
	// changed contains the IDs whose keys have changed since the last call of next. It is nil
	// before the first call, and if there are more such IDs than instances.
	changed map[string]bool
}

// set changes a key of the service. k is nil if the key was deleted.
func (c *liveCatalog) set(key string, k *kv.KeyValue) {
	c.catalog.set(key, k)
	if len(c.changed) > len(c.catalog.services[c.name]) {
		c.changed = nil
	}
	if c.changed != nil {
		c.changed[idOfKey(key)] = true
	}
}

// next returns the service with new lists, and reports whether it differs from last. last must
// equal the result of the previous call.
func (c *liveCatalog) next(last Service) (_ Service, isChanged bool) {
	changed := c.changed
	c.changed = map[string]bool{}
	if changed == nil {
		s := c.catalog.Service(c.name)
		return s, !reflect.DeepEqual(last, s)
	}
	ids := slices.Sorted(maps.Keys(changed))
	added := c.catalog.instancesOf(c.name, ids)
	s := Service{Name: c.name}
	var removed Service
	s.Instances, removed.Instances = replace(last.Instances, ids, added.Instances, func(in Instance) string { return in.ID })
	s.Crashed, removed.Crashed = replace(last.Crashed, ids, added.Crashed, func(in Instance) string { return in.ID })
	s.Stopped, removed.Stopped = replace(last.Stopped, ids, added.Stopped, func(in StoppedInstance) string { return in.ID })
	s.Invalid, removed.Invalid = replace(last.Invalid, ids, added.Invalid, func(k InvalidKey) string { return idOfKey(k.Key) })
	s.complete(c.name)
	removed.complete(c.name)
	return s, !reflect.DeepEqual(removed, added)
}

func idOfKey(key string) string {
	_, ref := servicekey.Parse(key)
	return ref.ID
}

// replace returns a copy of list, in which added replaces the elements with the given IDs. Each
// element of added must have one of them. All lists are sorted by ID, and empty results are nil.
func replace[T any](list []T, ids []string, added []T, idOf func(T) string) (result, removed []T) {
	result = make([]T, 0, len(list)+len(added))
	for _, id := range ids {
		position, exists := slices.BinarySearchFunc(list, id, func(element T, id string) int { return strings.Compare(idOf(element), id) })
		result = append(result, list[:position]...)
		list = list[position:]
		if exists {
			removed = append(removed, list[0])
			list = list[1:]
		}
		if len(added) > 0 && idOf(added[0]) == id {
			result = append(result, added[0])
			added = added[1:]
		}
	}
	result = append(result, list...)
	if len(result) == 0 {
		return nil, removed
	}
	return result, removed
}
