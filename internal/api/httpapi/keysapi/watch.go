package keysapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/kv"
)

// maxRanges is the maximum number of keys and prefixes that one HTTP request can watch.
const maxRanges = 64

// watch streams the changes of one or more key ranges to an HTTP client. Each event contains all
// changes of one revision, and has a [httpapi.Position] as its ID. A client that reconnects with
// its last event ID receives each change exactly once.
type watch struct {
	stream    *httpapi.Stream
	cluster   kv.ClusterID
	selection filter.Selection
	prev      bool   // events contain the previous state of the key
	keysOnly  bool   // events contain no values
	done      func() // ends the check for a leader; may be nil

	// mu is held while opening the event stream, and while delivering events to it.
	mu    sync.Mutex
	wake  sync.Cond // signals a change of the field pending of a source
	parts []*source
	// combiner collects the changes of each time interval into one event. It is nil if the request
	// has no parameter "interval".
	combiner *combiner
}

// source watches one key range in the store. An HTTP event stream has one source for each of its
// ranges. source implements [kv.WatchHandler].
type source struct {
	watch  *watch
	feed   kv.CallbackWatch
	opened chan error // receives the result of the start; nil afterwards

	// Guarded by the mutex of the watch.

	synced  kv.Revision    // the source has delivered all changes up to this revision
	pending *kv.WatchBatch // a batch that waits for the other sources
	stale   bool           // the stream does not use this source any more
}

// watch streams changes of keys.
func (a *api) watch(w http.ResponseWriter, r *httpapi.Request) error {
	p := &r.Params
	ranges, err := rangesOf(p)
	if err != nil {
		return err
	}
	ws := &watch{prev: p.Flag("prev"), keysOnly: p.Flag("keys-only"), selection: filter.Selection{Changed: p.Flag("changed")}}
	ws.wake.L = &ws.mu
	if ws.combiner, err = newCombiner(p); err != nil {
		return err
	}
	initial := p.Flag("initial")
	after, resumed, err := r.LastPosition()
	if err = cmp.Or(p.Err(), err); err != nil {
		return err
	}
	copied, err := parseDigest(p)
	if err != nil {
		return err
	}
	if p.Has("where") {
		if ws.selection.Where, err = a.watchFilter(r, ranges); err != nil {
			return err
		}
	}
	ws.cluster = r.Member.Cluster()
	if after.Cluster != 0 && after.Cluster != ws.cluster {
		if !initial {
			return httpapi.OtherCluster(ws.cluster)
		}
		resumed = false
	}
	hooks := httpapi.Hooks{KeepAlive: ws.requestProgress, End: func() { go ws.end() }, Memory: ws.memory(r, ranges)}
	if ws.stream, err = r.NewStream(hooks); err != nil {
		return err
	}
	if resumed && copied != nil {
		after.Revision, resumed, err = findCopy(r, ranges, *copied, after.Revision)
		if err != nil {
			ws.stream.Close()
			return err
		}
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	// Call Fail in a new goroutine to avoid a deadlock. This callback runs with a lock held. Fail
	// ends the stream and thus calls ws.done, which takes the same lock.
	ws.done = r.Member.RequireLeader(func(err error) { go ws.stream.Fail(err) })
	if err := ws.open(w, r, ranges, initial, resumed, after.Revision); err != nil {
		ws.stream.Close()
		return err
	}
	return nil
}

func (a *api) watchFilter(r *httpapi.Request, ranges []keyRange) (*filter.Filter, error) {
	reads := make([]kv.Range, len(ranges))
	for i, x := range ranges {
		reads[i] = kv.Range{Key: x.key, End: x.end}
	}
	return a.filters.CompileFor(r.Context(), r.Store, r.RemoteAddr, r.Params.Text("where"), reads...)
}

func (ws *watch) eventID(rev kv.Revision) string {
	return httpapi.Position{Revision: rev, Cluster: ws.cluster}.String()
}

// rangeBytes is the approximate number of bytes of memory that a watch of one key range uses.
const rangeBytes = 1 << 10

// memory estimates how many more bytes this stream needs than a plain watch of one key range. Small
// differences count as 0.
func (ws *watch) memory(r *httpapi.Request, ranges []keyRange) int64 {
	n := int64((len(ranges)-1)*rangeBytes + 3*len(r.URL.RawQuery)) // the keys are copied
	if ws.selection.Where != nil {
		n += ws.selection.Where.Bytes()
	}
	if ws.combiner != nil {
		// A stream with the query parameter "interval" buffers changes. It needs memory for the
		// changed keys, for an index of them, and for the events.
		n += 4 * maxCombinedBytes
	}
	if n < rangeBytes {
		return 0
	}
	return n
}

// open starts or resumes the event stream. The caller holds mu.
func (ws *watch) open(w http.ResponseWriter, r *httpapi.Request, ranges []keyRange, initial, resumed bool, after kv.Revision) error {
	if initial && !resumed {
		return ws.beginWithState(w, r, ranges)
	}
	start := kv.Revision(0)
	if resumed {
		start = min(after, math.MaxInt64-1) + 1
	}
	err := ws.follow(r, ranges, start)
	// If the stream cannot resume, start over by sending all current keys. Do so only for a client
	// that has asked for the initial state.
	if initial && (errors.Is(err, kv.ErrCompacted) || errors.Is(err, kv.ErrFutureRevision)) {
		return ws.beginWithState(w, r, ranges)
	}
	if err != nil {
		return err
	}
	return ws.begin(w)
}

// end is called when the stream has ended.
func (ws *watch) end() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.done != nil {
		ws.done()
	}
	for _, s := range ws.parts {
		s.feed.Wake() // the source notices the end of its context
	}
	ws.wake.Broadcast()
}

// begin starts the response. Its first event has no data, only the current revision of the watch as
// its ID. A client that reconnects can then resume after this revision. The caller holds mu.
func (ws *watch) begin(w http.ResponseWriter) error {
	if err := ws.stream.Start(w); err != nil {
		return err
	}
	_ = ws.stream.Send(httpapi.Event{ID: ws.eventID(ws.synced())}) // Send closes the stream after an error
	return nil
}

// synced returns the revision up to which the changes of all watched key ranges have been received.
func (ws *watch) synced() kv.Revision {
	least := ws.parts[0].synced
	for _, s := range ws.parts[1:] {
		least = min(least, s.synced)
	}
	return least
}

// follow starts one store watch per range, all at the same revision. The caller holds mu.
func (ws *watch) follow(r *httpapi.Request, ranges []keyRange, start kv.Revision) (err error) {
	defer func() {
		for _, s := range ws.parts {
			s.stale = err != nil
			if s.stale {
				s.feed.AskProgress() // the next call of Take ends the source
			}
		}
	}()
	ws.parts = make([]*source, 0, len(ranges))
	if err := ws.openSources(r, ranges[:1], start); err != nil {
		return err
	}
	if start == 0 { // all sources must start at the same revision
		start = ws.parts[0].synced + 1
	}
	if err := ws.openSources(r, ranges[1:], start); err != nil {
		return err
	}
	if ws.synced() < start-1 { // this member has not applied all changes that the client has received
		res, err := r.Store.Range(r.Context(), kv.Range{Key: ranges[0].key, KeysOnly: true, NoCount: true})
		if err != nil {
			return err
		}
		if res.Revision < start-1 {
			return kv.ErrFutureRevision
		}
	}
	for _, s := range ws.parts {
		s.synced = max(s.synced, start-1)
	}
	return nil
}

// openSources starts one store watch per range, and waits until all watches have started or one has
// failed. The caller holds mu.
func (ws *watch) openSources(r *httpapi.Request, ranges []keyRange, start kv.Revision) error {
	ctx := ws.stream.Context()
	opened := make(chan error, len(ranges))
	for _, x := range ranges {
		s := &source{watch: ws, opened: opened}
		s.feed = r.Store.Feed(ctx, kv.WatchRequest{
			Key: x.key, End: x.end, Start: start, PrevKV: ws.prev || ws.selection != filter.Selection{},
		}, s)
		ws.parts = append(ws.parts, s)
		s.feed.Wake()
	}
	for range ranges {
		select {
		case err := <-opened:
			if err != nil {
				return err
			}
		case <-r.Context().Done():
			return context.Cause(r.Context())
		case <-ctx.Done():
			return kv.ErrNoLeader
		}
	}
	return nil
}

func (s *source) Take(b kv.WatchBatch, err error) (more bool) {
	ws := s.watch
	if s.opened != nil {
		s.synced = b.Revision
		opened := s.opened
		s.opened = nil
		opened <- err
		return err == nil
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	switch {
	case s.stale, ws.stream.Context().Err() != nil:
		return false
	case err != nil:
		ws.stream.Fail(err)
		return false
	case len(ws.parts) == 1:
		s.synced = max(s.synced, b.Revision)
		return ws.deliver(s.synced, b.Events, len(b.Events) == 0) == nil
	}
	return ws.merge(s, &b)
}

// requestProgress makes the stream send the current revision to the client. This event also serves
// as a keep-alive.
func (ws *watch) requestProgress() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, s := range ws.parts {
		s.feed.AskProgress()
	}
	if ws.combiner != nil {
		ws.keepAliveInInterval()
	}
}

// eventBytes is the size of the buffers in eventBuffers. A larger event allocates memory.
const eventBytes = 4 << 10

// eventBuffers contains buffers for the data of events, so that thousands of streams produce little
// garbage.
var eventBuffers = sync.Pool{New: func() any { return new([eventBytes]byte) }}

// deliver sends the changes of revision rev that match the watch's filter.
func (ws *watch) deliver(rev kv.Revision, events []kv.Event, progress bool) error {
	if ws.selection != (filter.Selection{}) {
		var err error
		if events, err = ws.selection.SelectContext(ws.stream.Context(), events); err != nil {
			return err
		}
	}
	switch {
	case ws.combiner != nil:
		return ws.combine(rev, events, progress)
	case len(events) > 0:
		return ws.sendEvents(rev, events, 0)
	case progress:
		// Send an event without data. Its ID tells the client how far the watch has advanced.
		return ws.stream.Send(httpapi.Event{ID: ws.eventID(rev)})
	}
	return nil
}

// sendEvents sends changes up to revision rev as one server-sent event. omitted is the number of
// changes that were left out because they exceeded the size limit of the event.
func (ws *watch) sendEvents(rev kv.Revision, events []kv.Event, omitted int64) error {
	buf := eventBuffers.Get().(*[eventBytes]byte)
	defer eventBuffers.Put(buf)
	return ws.stream.SendParts(ws.eventID(rev), func(send httpapi.Parts) []byte {
		out := appendEvents(append(buf[:0], '{'), len(events), func(out []byte, i int) []byte { return ws.appendEvent(send, out, &events[i]) })
		if omitted > 0 {
			out = appendNumber(out, "omitted", omitted)
		}
		return appendRevision(out, rev)
	})
}

func appendEvents(out []byte, n int, appendOne func(out []byte, i int) []byte) []byte {
	out = append(out, `"events":[`...)
	for i := range n {
		if i > 0 {
			out = append(out, ',')
		}
		out = appendOne(out, i)
	}
	return append(out, ']')
}

func (ws *watch) appendEvent(send httpapi.Parts, out []byte, ev *kv.Event) []byte {
	out = append(out, `{"type":"put",`...)
	if ev.Type == kv.DeleteEvent {
		out = append(out[:len(out)-len(`put",`)], `delete",`...)
	}
	if ws.selection.Where != nil {
		out = append(append(append(out, `"change":"`...), ev.Match.String()...), `",`...)
	}
	out = sendFields(send, out, &ev.KV, 0, ev.Type == kv.PutEvent && !ws.keysOnly)
	if ws.prev && ev.Prev != nil {
		out = sendKey(send, append(out, `,"prev":`...), ev.Prev, 0, !ws.keysOnly)
	}
	return append(out, '}')
}

// keyRange is a range of keys, see [kv.Range].
type keyRange struct{ key, end []byte }

// rangesOf returns the key ranges that the query parameters "key" and "prefix" select. The ranges
// are sorted and do not overlap. Without these parameters, it returns the range of all keys.
func rangesOf(p *httpapi.Params) (out []keyRange, err error) {
	for _, key := range p.All("key") {
		if key == "" {
			return nil, kv.ErrEmptyKey
		}
		out = append(out, keyRange{[]byte(key), append([]byte(key), 0)})
	}
	for _, prefix := range p.All("prefix") {
		out = append(out, keyRange{firstOf([]byte(prefix)), kv.Prefix([]byte(prefix))})
	}
	switch {
	case len(out) == 0:
		return []keyRange{{[]byte{0}, []byte{0}}}, nil
	case len(out) > maxRanges:
		return nil, kv.WithNextStep(
			kv.Errorf(kv.InvalidArgument, "the request has %d keys and prefixes; at most %d are allowed", len(out), maxRanges),
			"open a second stream, or use a common prefix")
	}
	slices.SortFunc(out, func(a, b keyRange) int { return bytes.Compare(a.key, b.key) })
	merged := out[:1]
	for _, x := range out[1:] {
		last := &merged[len(merged)-1]
		switch {
		case !kv.FromKey(last.end) && bytes.Compare(x.key, last.end) > 0:
			merged = append(merged, x)
		case !kv.FromKey(last.end) && (kv.FromKey(x.end) || bytes.Compare(x.end, last.end) > 0):
			last.end = x.end
		}
	}
	for i := range merged {
		if x := &merged[i]; len(x.end) == len(x.key)+1 && bytes.HasPrefix(x.end, x.key) && x.end[len(x.key)] == 0 {
			x.end = nil // a single key
		}
	}
	return merged, nil
}

// firstOf returns the start key of the range that contains all keys with the given prefix. For the
// empty prefix it returns a zero byte, because a start key must not be empty.
func firstOf(prefix []byte) []byte {
	if len(prefix) == 0 {
		return []byte{0}
	}
	return prefix
}
