package service

import (
	"context"
	"iter"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// Lookup returns the instances of a service. An unknown service has no instances, and is not an
// error. By default, the read is linearizable. With the read level [kv.Eventual], Lookup also works
// without a quorum.
func Lookup(ctx context.Context, s kv.KV, name string, level ...kv.ReadLevel) (Service, error) {
	name, err := ParseName(name)
	if err != nil {
		return Service{}, err
	}
	c, err := read(ctx, s, servicekey.ServicePrefix(name), level)
	return c.Service(name), err
}

// List is like [Lookup], but returns all services, sorted by name. The caller needs the permission
// to read all keys below [Prefix].
func List(ctx context.Context, s kv.KV, level ...kv.ReadLevel) ([]Service, error) {
	c, err := read(ctx, s, Prefix, level)
	if err != nil {
		return nil, err
	}
	all := []Service{}
	for _, name := range c.Names() {
		if one := c.Service(name); len(one.Instances)+len(one.Invalid)+len(one.Stopped)+len(one.Crashed) > 0 {
			all = append(all, one)
		}
	}
	return all, nil
}

// firstPage is the maximum number of keys in the first range read of a service lookup. The values
// are small, so the limit can be high. Most lookups then need only one read.
const firstPage = 5000

func levelOf(level []kv.ReadLevel) kv.ReadLevel {
	if len(level) > 0 {
		return level[0]
	}
	return kv.Strong
}

// read reads the keys with a prefix at one revision. After an error, the catalog is empty.
func read(ctx context.Context, s kv.KV, prefix string, level []kv.ReadLevel) (*Catalog, error) {
	c := new(Catalog)
	r := pager.Prefix(prefix)
	r.Limit, r.Level = firstPage, levelOf(level)
	for page, err := range pager.Pages(ctx, s, r) {
		if err != nil {
			return new(Catalog), err
		}
		for _, k := range page.KVs {
			c.Put(k)
		}
	}
	return c, nil
}

const (
	// pausePerInstance slows down [Watch] for large services: with n instances, it pauses for
	// n*pausePerInstance between two results. Each result lists all instances. Without the pause,
	// changing all n instances would produce n results and take O(n²) time.
	pausePerInstance = 20 * time.Microsecond
	// massFailureDelay is how long Watch waits before it reports that most instances have
	// disappeared. The leader may restore them in this time; see [Service.MassFailure].
	massFailureDelay = 50 * time.Millisecond
)

// Watch yields the current instances of a service, and then the instances after each change. If
// several changes follow quickly, Watch yields only the newest state. A change of another service
// has no effect on the watch.
//
// While the store is unavailable, Watch waits. Watch yields any other error, such as
// [kv.ErrPermissionDenied], and then ends. Watch ends without an error when ctx ends.
//
// With the read level [kv.Eventual], Watch also works without a quorum, but can yield outdated
// instances.
func Watch(ctx context.Context, s kv.Store, name string, level ...kv.ReadLevel) iter.Seq2[Service, error] {
	return func(yield func(Service, error) bool) {
		name, err := ParseName(name)
		if err != nil {
			yield(Service{}, err)
			return
		}
		w := &watcher{catalog: liveCatalog{name: name}, changed: make(chan struct{}, 1)}
		ctx, cancel := context.WithCancel(ctx)
		var following sync.WaitGroup
		defer following.Wait()
		defer cancel()
		following.Go(func() { w.follow(ctx, s, levelOf(level)) })
		var last Service
		for range w.changed {
			next, isChanged := w.next(last)
			if halved(last, next) && retry.SleepWhileOpen(ctx, s, massFailureDelay) {
				next, _ = w.next(next)
				isChanged = !reflect.DeepEqual(last, next)
			}
			if !isChanged {
				continue
			}
			last.copyFrom(next) // the caller may change the lists of next
			if ctx.Err() != nil || !yield(next, nil) {
				return
			}
			retry.SleepWhileOpen(ctx, s, time.Duration(len(last.Instances)+len(last.Crashed))*pausePerInstance)
		}
		if w.err != nil {
			yield(Service{}, w.err)
		}
	}
}

// copyFrom makes s deeply equal to other, with lists of its own. It reuses the memory of the
// instances, because each change of a large service would otherwise leave a second list as garbage.
func (s *Service) copyFrom(other Service) {
	instances := s.Instances[:0]
	if instances == nil || cap(instances) > 2*len(other.Instances) {
		instances = []Instance{} // not nil, as from [Catalog.Service]
	}
	*s = other
	s.Instances = append(instances, other.Instances...)
	s.Invalid, s.Stopped, s.Crashed = slices.Clone(other.Invalid), slices.Clone(other.Stopped), slices.Clone(other.Crashed)
}

// halved reports whether a service has just lost over half of its healthy instances. This is an
// early sign of a [Service.MassFailure].
func halved(before, after Service) bool {
	if len(before.Instances) < 5 || after.MassFailure {
		return false
	}
	up := 0
	for i := range after.Instances {
		if after.Instances[i].State == Up {
			up++
		}
	}
	mostAreUp := 2*up >= len(before.Instances) // the usual case needs no copies of the instances
	return !mostAreUp && 2*len(after.Healthy()) < len(before.Healthy())
}

// watcher keeps a local copy of one service up to date for Watch. It runs in the background, so it
// receives changes even while the caller of Watch processes an earlier result.
type watcher struct {
	changed chan struct{} // closed when follow has returned
	err     error         // set before changed is closed

	mu      sync.Mutex
	catalog liveCatalog
}

func (w *watcher) next(last Service) (_ Service, isChanged bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.catalog.next(last)
}

func (w *watcher) follow(ctx context.Context, s kv.Store, level kv.ReadLevel) {
	defer close(w.changed)
	prefix := servicekey.ServicePrefix(w.catalog.name)
	for view, err := range keymirror.Views(ctx, s, prefix, keymirror.Prefix(prefix, level)) {
		if err != nil {
			w.err = err
			return
		}
		w.mu.Lock()
		for _, name := range view.Changed {
			if k, exists := view.Keys[name]; exists {
				w.catalog.set(prefix+name, &k)
			} else {
				w.catalog.set(prefix+name, nil)
			}
		}
		w.mu.Unlock()
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
}
