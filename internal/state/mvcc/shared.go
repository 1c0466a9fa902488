package mvcc

import (
	"bytes"
	"sync/atomic"
	"weak"

	"github.com/concord-kv/concord/kv"
)

// sharedEvents is a cache of recent events, so that all watchers of a key share one copy of each
// event. The cache does not keep an event in memory: the garbage collector frees the event when no
// watcher uses it.
type sharedEvents [512]atomic.Pointer[recentEvent]

type recentEvent struct {
	version ref
	prev    bool // the event contains the previous value if there is one
	event   weak.Pointer[kv.SharedEvent]
}

// get returns the cached watch event for the key version stored at address r. On a cache miss, it
// calls create and caches the result.
func (t *sharedEvents) get(r ref, k keyRecord, c version, prev bool, create func() kv.Event) *kv.SharedEvent {
	slot := &t[(uint64(c.mod())+uint64(k.hash()))%uint64(len(t))] // consecutive changes of a key use different slots
	if e := slot.Load(); e != nil && e.version == r && e.prev == prev {
		// The cached event is for the same memory address r. But that memory may have been freed
		// and reused for another key version, so compare the content too.
		if ev := e.event.Value(); ev != nil && describesVersion(&ev.KV, k, c) {
			return ev
		}
	}
	ev := &kv.SharedEvent{Event: create()}
	slot.Store(&recentEvent{version: r, prev: prev, event: weak.Make(ev)})
	return ev
}

// describesVersion reports whether x is a copy of one stored version (c) of a key (k). It compares
// the key name, ModRevision and Version.
func describesVersion(x *kv.KeyValue, k keyRecord, c version) bool {
	return x.ModRevision == c.mod() && x.Version == c.fields().version && bytes.Equal(x.Key, k.bytes())
}
