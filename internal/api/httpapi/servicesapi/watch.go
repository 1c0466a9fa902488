package servicesapi

import (
	"context"
	"net/http"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// feedLevel is the read level of the shared watches. A client that asks for stronger consistency
// starts with a read of its own, and its stream ends if the cluster has no leader.
const feedLevel = kv.Eventual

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

// watch starts the event stream of one service.
func (a *api) watch(w http.ResponseWriter, r *httpapi.Request, name string, q query) error {
	f := &follower{
		member: r.Member, store: a.Store, name: name, level: q.level,
		reserve: a.EventMemory(r.Request.Context()), idle: make(chan struct{}, 1),
	}
	ctx, cancel := context.WithTimeout(r.Context(), httpapi.CallTimeout)
	defer cancel()
	var err error
	f.start, err = httpapi.AuthorizePrefix(ctx, f.store, servicekey.ServicePrefix(name), q.level)
	if err != nil {
		return err
	}
	stream, err := r.Stream(w, httpapi.Hooks{Memory: streamBytes + int64(len(r.URL.RawQuery)), KeepAlive: f.requestKeepAlive})
	if err != nil {
		return err
	}
	f.stream = stream
	r.Member.KeepLogin(stream.Context(), r.Request)
	go func() { stream.Fail(a.follow(f, &q)) }() // the goroutine ends with the stream
	return nil
}

// follow sends the changes of a service to a client. It returns why the stream has ended.
func (a *api) follow(f *follower, q *query) error {
	if q.differences {
		feed, leave := a.healthy.Join(f.name, followHealthy(a.Store, f.name))
		defer leave()
		return relay(f, feed, newDifferenceSender(f.stream, q))
	}
	feed, leave := a.states.Join(f.name, followStates(a.Store, f.name))
	defer leave()
	return relay(f, feed, &stateSender{stream: f.stream, query: q})
}

// follower is a client that follows one service.
type follower struct {
	member  *httpapi.Member
	store   kv.KV
	name    string
	level   kv.ReadLevel
	start   kv.Revision // the first event includes all changes up to this revision
	reserve func(ctx context.Context, bytes int64) (release func(), err error)
	idle    chan struct{} // has an element while a keep-alive is due
	stream  *httpapi.Stream
}

func (f *follower) authorize(ctx context.Context) error {
	_, err := httpapi.AuthorizePrefix(ctx, f.store, servicekey.ServicePrefix(f.name), kv.Eventual)
	return err
}

func (f *follower) requestKeepAlive() {
	select {
	case f.idle <- struct{}{}:
	default:
	}
}

// sender converts the values of a feed to the events of one stream.
type sender[T any] interface {
	// bytes estimates the size of the event for a value.
	bytes(latest *T) int64
	// updater returns the updater that has published a value.
	updater(latest *T) *updater
	// take fixes the content of the event for a value. The returned function sends this event,
	// unless it would tell the client nothing new.
	take(latest *T) (send func() error)
}

// relay passes the values of a feed to s, until an error occurs.
func relay[T any](f *follower, feed *httpapi.Feed[T], s sender[T]) error {
	ctx, cancel := context.WithCancelCause(f.stream.Context())
	defer cancel(nil)
	if f.level != kv.Eventual {
		defer f.member.RequireLeader(cancel)()
	}
	if err := awaitStart(ctx, f, feed, s); err != nil {
		return err
	}
	for {
		replaced, err := relayLatest(ctx, f, feed, s)
		if err == nil {
			err = f.wait(ctx, replaced)
		}
		if err != nil {
			return err
		}
	}
}

// awaitStart waits until the feed has published all changes up to f.start.
func awaitStart[T any](ctx context.Context, f *follower, feed *httpapi.Feed[T], s sender[T]) error {
	u := feed.Latest()
	for ; u.Value == nil; u = feed.Latest() {
		if u.Err != nil {
			return u.Err
		}
		if err := f.wait(ctx, u.Replaced); err != nil {
			return err
		}
	}
	published, err := s.updater(u.Value).reach(ctx, f.start)
	if err != nil {
		return err
	}
	return f.wait(ctx, published)
}

// relayLatest passes the latest value to s. The returned channel is closed at the next change.
func relayLatest[T any](ctx context.Context, f *follower, feed *httpapi.Feed[T], s sender[T]) (replaced <-chan struct{}, _ error) {
	var bytes int64
	if latest := feed.Latest().Value; latest != nil {
		bytes = s.bytes(latest)
	}
	if bytes > httpapi.PartBytes {
		release, err := f.reserve(ctx, bytes)
		if err != nil {
			return nil, err
		}
		defer release()
	}
	// Get the service's latest state only after the wait for memory above, so that a waiting stream
	// does not keep an outdated state from being freed.
	u := feed.Latest()
	if u.Err != nil {
		return nil, u.Err
	}
	// Check the permission after taking the event, which then contains no change that follows a
	// revocation.
	replaced = u.Replaced
	send := s.take(u.Value)
	if err := f.authorize(ctx); err != nil {
		return nil, err
	}
	return replaced, send()
}

// wait sends keep-alives until done is closed.
func (f *follower) wait(ctx context.Context, done <-chan struct{}) error {
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-done:
			return nil
		case <-f.idle:
		}
		if err := f.authorize(ctx); err != nil {
			return err
		}
		if err := f.stream.Send(httpapi.Event{}); err != nil {
			return err
		}
	}
}
