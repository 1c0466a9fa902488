package servicesapi

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// feeds lets all clients that follow the same service share one watch.
//
// A shared watch bypasses permission checks. Each client's stream must therefore check its user's
// permission before every event.
type feeds struct {
	mu     sync.Mutex
	byName map[string]*feed
}

// feed is the shared watch of one service.
type feed struct {
	streams int // guarded by feeds.mu
	stop    context.CancelFunc
	ended   chan struct{}
	seed    maphash.Seed

	mu      sync.Mutex
	current *update
}

// update is a snapshot of a watched service. update.service is nil until the first read has
// finished.
type update struct {
	service  *service.Service
	bytes    int64 // the approximate size of the longest event
	err      error
	replaced chan struct{} // closed when the feed has a newer update

	mu      sync.Mutex
	encoded map[string]encoded // by query
}

type encoded struct {
	data []byte
	hash uint64
}

// When a service changes, its watch event is cached in encoded form for each distinct client query.
// This cache holds at most maxEncoded events and about maxEncodedBytes bytes.
const maxEncoded, maxEncodedBytes = 16, 1 << 20

// eventBytes estimates the size of the JSON watch event that lists all instances of the service s.
func eventBytes(s *service.Service) (n int64) {
	const names = 200 // approximate bytes per instance for the JSON field names, the port and the weight
	for _, in := range slices.Concat(s.Instances, s.Crashed) {
		n += int64(names + len(in.Service) + len(in.ID) + len(in.Address) + len(in.Reason) + len(in.Output))
		for _, tag := range in.Tags {
			n += int64(len(tag)) + 3
		}
		for name, value := range in.Meta { // the order has no effect
			n += int64(len(name)+len(value)) + 26
		}
	}
	for _, in := range s.Stopped {
		n += int64(names + len(in.ID) + len(in.Reason))
	}
	return n + names*int64(len(s.Invalid))
}

// join returns the shared watch of a service, and starts this watch if needed. The caller must call
// the returned function leave when its event stream ends.
func (fs *feeds) join(s kv.Store, name string) (f *feed, leave func()) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f = fs.byName[name]
	if f == nil || f.latest().err != nil {
		ctx, stop := context.WithCancel(context.Background())
		f = &feed{stop: stop, ended: make(chan struct{}), seed: maphash.MakeSeed(), current: &update{replaced: make(chan struct{})}}
		if fs.byName == nil {
			fs.byName = map[string]*feed{}
		}
		fs.byName[name] = f
		go f.run(ctx, s, name)
	}
	f.streams++
	return f, func() {
		fs.mu.Lock()
		f.streams--
		last := f.streams == 0
		if last && fs.byName[name] == f {
			delete(fs.byName, name)
		}
		fs.mu.Unlock()
		if last {
			f.stop()
			<-f.ended
		}
	}
}

func (f *feed) run(ctx context.Context, store kv.Store, name string) {
	defer close(f.ended)
	// Eventual consistency is enough for this shared watch. A client that asks for stronger
	// consistency starts with a read of its own, and its stream ends if the cluster has no leader.
	for s, err := range service.Watch(ctx, store, name, kv.Eventual) {
		f.mu.Lock()
		close(f.current.replaced)
		f.current = &update{service: &s, bytes: eventBytes(&s), err: err, replaced: make(chan struct{}), encoded: map[string]encoded{}}
		f.mu.Unlock()
	}
}

func (f *feed) latest() *update {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.current
}

// encode returns the data of the event for a query.
func (f *feed) encode(u *update, q *query) encoded {
	key := fmt.Sprintf("%s %t %q %q", q.format, q.all, q.tags, q.id)
	u.mu.Lock()
	defer u.mu.Unlock()
	e, ok := u.encoded[key]
	if !ok {
		e.data = q.eventData([]service.Service{q.selected(*u.service)}, true)
		e.hash = maphash.Bytes(f.seed, e.data)
		if len(u.encoded) < maxEncoded && int64(len(u.encoded))*u.bytes < maxEncodedBytes {
			u.encoded[key] = e
		}
	}
	return e
}

func (q *query) eventData(services []service.Service, single bool) []byte {
	if data := wire.EncodeServices(q.format, services, single); len(data) > 0 {
		return data
	}
	return []byte("# no instances") // a browser ignores an event without data
}

// listDelay is how long an event stream waits after a change before it lists all services again. A
// burst of changes then causes only one event. The wait also lets the leader notice if many
// instances are failing at once.
const listDelay = 100 * time.Millisecond

// watchAll streams the list of all services.
func watchAll(w http.ResponseWriter, r *httpapi.Request, q query) error {
	read := func(ctx context.Context) ([]byte, error) {
		all, err := q.list(ctx, r.Store)
		return q.eventData(all, false), err
	}
	return r.StreamView(w, httpapi.View{Prefix: service.Prefix, Read: read, Level: q.level, Delay: listDelay})
}

// streamBytes is the approximate memory of the goroutines that serve one event stream.
const streamBytes = 32 << 10

// watch starts an event stream. Each event contains all selected instances, so a client that
// reconnects needs no earlier events.
func (a *api) watch(w http.ResponseWriter, r *httpapi.Request, name string, q query) error {
	ctx, cancel := context.WithTimeout(r.Context(), httpapi.CallTimeout)
	defer cancel()
	if err := a.authorize(ctx, name, q.level); err != nil {
		return err
	}
	idle := make(chan struct{}, 1)
	stream, err := r.Stream(w, httpapi.Hooks{Memory: streamBytes + int64(len(r.URL.RawQuery)), KeepAlive: func() {
		select {
		case idle <- struct{}{}:
		default:
		}
	}})
	if err != nil {
		return err
	}
	r.Member.KeepLogin(stream.Context(), r.Request)
	s := &sender{member: r.Member, stream: stream, query: q, reserve: a.EventMemory(r.Request.Context())}
	go func() { stream.Fail(a.send(s, name, idle)) }() // the goroutine ends with the stream
	return nil
}

func (a *api) authorize(ctx context.Context, name string, level kv.ReadLevel) error {
	prefix := []byte(service.Prefix + name + "/")
	_, err := a.Store.Range(ctx, kv.Range{Key: prefix, End: kv.Prefix(prefix), Limit: 1, KeysOnly: true, NoCount: true, Level: level})
	return err
}

// send streams the changes of the named service to a client. It returns the reason why the stream
// has ended.
func (a *api) send(s *sender, name string, idle <-chan struct{}) error {
	f, leave := a.feeds.join(a.Store, name)
	defer leave()
	ctx, cancel := context.WithCancelCause(s.stream.Context())
	defer cancel(nil)
	if s.query.level != kv.Eventual {
		defer s.member.RequireLeader(cancel)()
	}
	authorize := func() error { return a.authorize(ctx, name, kv.Eventual) }
	for {
		replaced, err := s.sendLatest(ctx, f, authorize)
		for changed := false; err == nil && !changed; {
			select {
			case <-ctx.Done():
				err = context.Cause(ctx)
			case <-replaced:
				changed = true
			case <-idle:
				if err = authorize(); err == nil {
					err = s.stream.Send(httpapi.Event{}) // a keep-alive
				}
			}
		}
		if err != nil {
			return err
		}
	}
}

// sender contains the state of one event stream.
type sender struct {
	member  *httpapi.Member
	stream  *httpapi.Stream
	query   query
	reserve func(ctx context.Context, bytes int64) (release func(), err error)
	sent    uint64 // the hash of the last event
}

// sendLatest sends the current instances of the service, unless they are equal to the instances in
// the previous event. The returned channel is closed when the service changes again.
func (s *sender) sendLatest(ctx context.Context, f *feed, authorize func() error) (replaced <-chan struct{}, err error) {
	if bytes := f.latest().bytes; bytes > httpapi.PartBytes {
		release, err := s.reserve(ctx, bytes)
		if err != nil {
			return nil, err
		}
		defer release()
	}
	// Get the service's latest state only after the wait for memory above, so that a waiting stream
	// does not keep an outdated state from being freed.
	u := f.latest()
	if err := cmp.Or(u.err, authorize()); err != nil || u.service == nil {
		return u.replaced, err
	}
	e, replaced := f.encode(u, &s.query), u.replaced
	if e.hash == s.sent {
		return replaced, nil
	}
	s.sent = e.hash
	return replaced, s.stream.SendData(e.data)
}
