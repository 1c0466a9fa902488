package kv

import "sync/atomic"

// SharedWatchHandler is an optional interface of a [WatchHandler], for servers that send the same
// events to many watches. The store copies an event once for all handlers that implement this
// interface.
type SharedWatchHandler interface {
	WatchHandler
	// TakeEvents is called instead of [WatchHandler.Take] for batches that contain events. If it
	// returns false, the watch ends.
	//
	// The events belong to one or more complete revisions, in revision order. The handler must not
	// modify an event, and must not use the slice after TakeEvents returns.
	TakeEvents(events []*SharedEvent) (more bool)
}

// SharedEvent is an event that several watches receive. It must not be modified.
type SharedEvent struct {
	Event
	encoded [encodings]atomic.Pointer[[]byte]
}

const encodings = 2

// Encoded encodes the event with the callback, and caches the result. The caller must not modify
// it.
//
// Two formats can be cached: pass 0 for one and 1 for the other. Concurrent calls may each run the
// callback until a result is cached.
func (e *SharedEvent) Encoded(encoding int, encode func(*Event) []byte) []byte {
	if data := e.encoded[encoding].Load(); data != nil {
		return *data
	}
	data := encode(&e.Event)
	e.encoded[encoding].Store(&data)
	return data
}
