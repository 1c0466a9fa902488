package keysapi

import (
	"bytes"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// With the parameter "interval", a watch combines all changes within an interval into one event.
// These constants limit the number of keys and bytes in such an event, and the length of the
// interval.
const (
	maxCombinedKeys  = 1000
	maxCombinedBytes = 64 << 10
	maxInterval      = 10 * time.Second
)

// combiner merges the changes that a watch sees during one time interval into a single event. It
// keeps only the last change of each key. watch.mu guards it.
type combiner struct {
	interval time.Duration
	timer    *time.Timer // nil unless an interval is running
	revision kv.Revision // of the last change or progress
	sent     kv.Revision // the ID of the last event
	events   []kv.Event
	index    map[string]int // the position of each key in events
	bytes    int
	omitted  int64
}

// newCombiner returns a combiner, which merges a watch's changes into one event per interval. It
// returns nil if the request does not set the query parameter "interval".
func newCombiner(p *httpapi.Params) (*combiner, error) {
	interval := p.Duration("interval")
	switch {
	case interval == 0:
		return nil, nil
	case interval > maxInterval:
		return nil, kv.Errorf(kv.InvalidArgument, "the parameter \"interval\" must be at most %v", maxInterval)
	case !p.Flag("keys-only") || p.Flag("prev") || p.Has("where"):
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the parameter \"interval\" reports only which keys have changed"),
			"add keys-only, and remove prev and where")
	}
	return &combiner{interval: interval, index: map[string]int{}}, nil
}

func (c *combiner) add(ev *kv.Event) {
	at, known := c.index[string(ev.KV.Key)]
	if !known {
		if len(c.events) == maxCombinedKeys || c.bytes+len(ev.KV.Key) > maxCombinedBytes {
			c.omitted++
			return
		}
		at = len(c.events)
		c.index[string(ev.KV.Key)] = at
		c.events = append(c.events, kv.Event{KV: kv.KeyValue{Key: bytes.Clone(ev.KV.Key)}})
		c.bytes += len(ev.KV.Key)
	}
	last := &c.events[at]
	key := last.KV.Key
	last.Type, last.KV = ev.Type, ev.KV
	last.KV.Key, last.KV.Value = key, nil
}

// combine collects the changes of a revision, for a watch that sends at most one event per
// interval. The caller holds mu.
func (ws *watch) combine(rev kv.Revision, events []kv.Event, progress bool) error {
	c := ws.combiner
	if len(events) == 0 && !progress {
		return nil
	}
	c.revision = rev
	for i := range events {
		c.add(&events[i])
	}
	// If the timer is running, it is too early for another event. The timer will send the collected
	// changes.
	if c.timer != nil {
		return nil
	}
	return ws.sendCombined()
}

// sendCombined sends the key changes that ws.combiner has collected, and starts the timer for the
// next collection interval. The caller holds mu.
func (ws *watch) sendCombined() error {
	c := ws.combiner
	c.timer, c.sent = time.AfterFunc(c.interval, ws.endInterval), c.revision
	if len(c.events) == 0 && c.omitted == 0 {
		return ws.stream.Send(httpapi.Event{ID: ws.eventID(c.revision)})
	}
	err := ws.sendEvents(c.revision, c.events, c.omitted)
	clear(c.index)
	c.events, c.bytes, c.omitted = nil, 0, 0
	return err
}

// keepAliveInInterval sends a keep-alive if a running interval holds back the progress of the
// watch. It repeats the last ID, because a later one could skip the collected changes. The caller
// holds mu.
func (ws *watch) keepAliveInInterval() {
	if c := ws.combiner; c.timer != nil {
		_ = ws.stream.Send(httpapi.Event{ID: ws.eventID(c.sent)}) // an error closes the stream
	}
}

func (ws *watch) endInterval() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	c := ws.combiner
	c.timer = nil
	if c.revision > c.sent && ws.stream.Context().Err() == nil {
		_ = ws.sendCombined() // an error closes the stream
	}
}
