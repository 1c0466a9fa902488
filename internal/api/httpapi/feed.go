package httpapi

import (
	"cmp"
	"context"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// Feeds lets all event streams that follow the same name share one watch. The zero value is ready
// for use, and its methods are safe for concurrent use.
//
// A shared watch bypasses permission checks. Each stream must therefore check the permission of its
// caller before every event; see [AuthorizePrefix].
type Feeds[T any] struct {
	mu     sync.Mutex
	byName map[string]*Feed[T]
}

// AuthorizePrefix returns an error unless the caller in ctx may read all keys with a prefix. It
// also returns the revision of the store at this read.
func AuthorizePrefix(ctx context.Context, s kv.KV, prefix string, level kv.ReadLevel) (kv.Revision, error) {
	first := []byte(prefix)
	res, err := s.Range(ctx, kv.Range{Key: first, End: kv.Prefix(first), Limit: 1, KeysOnly: true, NoCount: true, Level: level})
	return res.Revision, err
}

// Feed is the shared watch of one name.
type Feed[T any] struct {
	streams int // guarded by Feeds.mu
	stop    context.CancelFunc
	ended   chan struct{}

	mu      sync.Mutex
	current Update[T]
}

// Update is the state of a [Feed].
type Update[T any] struct {
	// Value is nil until the first read has finished, and after an error.
	Value *T
	// Err is the error that has ended the feed.
	Err error
	// Replaced is closed when the feed has a newer update.
	Replaced chan struct{}
}

// Source publishes the first value of a feed, and another one after each change. It runs until ctx
// ends or an error occurs. ctx contains no caller.
type Source[T any] func(ctx context.Context, publish func(*T)) error

// Join returns the feed of a name, and starts it with source if it is not running. The caller must
// call leave when its stream ends.
func (fs *Feeds[T]) Join(name string, source Source[T]) (f *Feed[T], leave func()) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f = fs.byName[name]
	if f == nil || f.Latest().Err != nil {
		f = startFeed(source)
		if fs.byName == nil {
			fs.byName = map[string]*Feed[T]{}
		}
		fs.byName[name] = f
	}
	f.streams++
	return f, func() { fs.leave(name, f) }
}

func (fs *Feeds[T]) leave(name string, f *Feed[T]) {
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

func startFeed[T any](source Source[T]) *Feed[T] {
	ctx, stop := context.WithCancel(context.Background())
	f := &Feed[T]{stop: stop, ended: make(chan struct{}), current: Update[T]{Replaced: make(chan struct{})}}
	go func() {
		defer close(f.ended)
		err := source(ctx, func(value *T) { f.replace(value, nil) })
		f.replace(nil, cmp.Or(err, error(kv.ErrClosed)))
	}()
	return f
}

func (f *Feed[T]) replace(value *T, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.current.Replaced)
	f.current = Update[T]{Value: value, Err: err, Replaced: make(chan struct{})}
}

// Latest returns the newest update.
func (f *Feed[T]) Latest() Update[T] {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.current
}
