// Package keyclass recognizes the keys of locks, queues and services, and the keys with secret
// values. It looks at the format of a key, and never at how often the key is written.
package keyclass

import (
	"cmp"
	"path"
	"strings"

	"github.com/concord-kv/concord/internal/layout/lockkey"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// Of returns the class of a key: lock, queue, service or internal. It returns "" for an ordinary
// application key, and if k is nil. It does not read the value of the key.
func Of(k *kv.KeyValue) kv.KeyClass {
	if k == nil {
		return ""
	}
	key := string(k.Key)
	switch {
	case strings.HasPrefix(key, servicekey.Services), strings.HasPrefix(key, servicekey.Checks):
		return kv.ClassService
	case strings.HasPrefix(key, kv.ReservedPrefix):
		return kv.ClassInternal
	case inQueue(key, k):
		return kv.ClassQueue
	case strings.HasSuffix(key, lockkey.LastRun):
		// 'concord lock --once-per' records its last run in this key. Classify it by its name
		// alone, not by its TTL, to agree with the client libraries, which see no TTLs in watch
		// events.
		return kv.ClassLock
	}
	if _, ok := lockkey.Name(k.Key, k.Lease); ok {
		return kv.ClassLock
	}
	return ""
}

// OfChange returns the class of a changed key, such as lock or queue. It returns "" if the key is
// an ordinary user key before or after the change. One of the arguments can be nil.
func OfChange(before, after *kv.KeyValue) kv.KeyClass {
	if before != nil && Of(before) == "" {
		return ""
	}
	return Of(cmp.Or(after, before))
}

// inQueue reports whether a key belongs to a work queue, as package queuekey defines its keys.
func inQueue(key string, k *kv.KeyValue) bool {
	dir, name := path.Split(key)
	in := func(folder string) bool { return strings.HasSuffix(dir, folder) }
	switch {
	case in(queuekey.Jobs), in(queuekey.Claims), in(queuekey.Dead):
		return queuekey.IsEntry(name)
	case in(queuekey.IDs):
		return k.Expires != 0
	case in(queuekey.Workers):
		return k.Lease != 0 && name == "lease-"+k.Lease.String()
	case name == "reason":
		dir, name = path.Split(strings.TrimSuffix(dir, "/"))
		return in(queuekey.Dead) && queuekey.IsEntry(name)
	}
	return false
}
