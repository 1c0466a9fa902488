// Package keyclass recognizes the keys of locks, queues and services. History, undo and console share this classification.
// It uses only the layouts that Concord defines, and never the frequency of writes.
package keyclass

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/layout/lockkey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// Of returns the class of a key, or "" for a key of a user and for nil. It does not need the value.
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
	}
	if _, ok := lockkey.Name(k.Key, k.Lease); ok {
		return kv.ClassLock
	}
	return ""
}

// OfChange returns the class of a key with two states, of which one can be nil. If one state is a key of a user, it returns "".
func OfChange(before, after *kv.KeyValue) kv.KeyClass {
	if before != nil && Of(before) == "" {
		return ""
	}
	return Of(cmp.Or(after, before))
}

// inQueue recognizes the layout that coord/jobkeys.go describes.
func inQueue(key string, k *kv.KeyValue) bool {
	dir, name := path.Split(key)
	in := func(folder string) bool { return strings.HasSuffix(dir, folder) }
	switch {
	case in("/jobs/"), in("/claims/"), in("/dead/"):
		return IsQueueEntry(name)
	case in("/job-ids/"):
		return k.Expires != 0
	case in("/workers/"):
		return k.Lease != 0 && name == "lease-"+k.Lease.String()
	case name == "reason":
		dir, name = path.Split(strings.TrimSuffix(dir, "/"))
		return in("/dead/") && IsQueueEntry(name)
	}
	return false
}

// IsQueueEntry reports whether text has the form TIME-ID-DELIVERIES, with which the key of a job ends.
func IsQueueEntry(text string) bool {
	parts := strings.Split(text, "-")
	if len(parts) != 3 || len(parts[0]) != 16 || strings.Contains(parts[1], "/") {
		return false
	}
	_, badTime := strconv.ParseUint(parts[0], 16, 64)
	_, badCount := strconv.ParseUint(parts[2], 10, 63)
	return badTime == nil && badCount == nil
}
