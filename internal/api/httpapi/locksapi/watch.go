package locksapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// holders is the data of the event that lists the holders of a lock.
type holders struct {
	data     []byte
	revision kv.Revision
}

func encodeHolders(h coord.Holders) (*holders, error) {
	data, err := wire.EncodeJSON(locksOf(h.Clients))
	return &holders{data: data, revision: h.Revision}, err
}

// watch streams the holders of a lock. It starts over if a compaction interrupts a read or a watch.
func (a *api) watch(w http.ResponseWriter, r *httpapi.Request) error {
	return r.StreamStates(w, kv.Strong, func(ctx context.Context, send func([]byte) error) error {
		for ctx.Err() == nil {
			if err := a.follow(ctx, r, send); !errors.Is(err, kv.ErrCompacted) {
				return err
			}
		}
		return context.Cause(ctx)
	})
}

// follow sends the holders until an error occurs. The first event is the result of a linearizable
// read of the caller. The later ones come from a watch that all streams of the lock share.
func (a *api) follow(ctx context.Context, r *httpapi.Request, send func([]byte) error) error {
	first, err := sendFirst(ctx, r, send)
	if err != nil {
		return err
	}
	ctx, stop := whilePermitted(ctx, r)
	defer stop()
	feed, leave := a.feeds.Join(r.Name, followHolders(a.member, r.Name))
	defer leave()
	for {
		replaced, err := sendLatest(ctx, r, feed, first, send)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-replaced:
		}
	}
}

// sendFirst sends the current holders, and returns the revision of this read.
func sendFirst(ctx context.Context, r *httpapi.Request, send func([]byte) error) (kv.Revision, error) {
	defer r.Store.Release()
	var first *holders
	err := r.Collect(ctx, func(ctx context.Context) error {
		h, err := coord.Proxy{Store: httpapi.Collecting(r.Store, clientText)}.Holders(ctx, r.Name, kv.Strong)
		if err == nil {
			first, err = encodeHolders(h)
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	return first.revision, send(first.data)
}

// sendLatest sends the holders that the feed has read last, if they are newer than the first event.
// The returned channel is closed when the feed has read them again.
func sendLatest(
	ctx context.Context, r *httpapi.Request, feed *httpapi.Feed[holders], first kv.Revision, send func([]byte) error,
) (replaced <-chan struct{}, _ error) {
	defer r.Store.Release()
	var data []byte
	err := r.Collect(ctx, func(ctx context.Context) error {
		u := feed.Latest()
		replaced = u.Replaced
		if u.Value == nil || u.Value.revision <= first {
			return u.Err
		}
		if _, err := httpapi.AuthorizePrefix(ctx, r.Store, r.Name+"/", kv.Eventual); err != nil {
			return err
		}
		if err := r.Store.Reserve(int64(len(u.Value.data))); err != nil {
			return err
		}
		data = u.Value.data
		return nil
	})
	if err != nil || data == nil {
		return replaced, err
	}
	return replaced, send(data)
}

// whilePermitted returns a context that ends as soon as the caller loses its access to the lock.
// For this, the caller watches a key that no client of the lock writes.
func whilePermitted(ctx context.Context, r *httpapi.Request) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	batches := r.Store.Watch(ctx, kv.WatchRequest{Key: []byte(r.Name + "/"), NoPut: true, NoDelete: true})
	var watching sync.WaitGroup
	watching.Go(func() {
		for _, err := range batches {
			if err != nil {
				cancel(err)
			}
		}
	})
	return ctx, func() {
		cancel(nil)
		watching.Wait()
	}
}

// followHolders returns the source of a lock's feed. It also publishes a result that equals the
// previous one, because a new stream can have started with a state between the two.
func followHolders(member kv.Store, name string) httpapi.Source[holders] {
	p := coord.Proxy{Store: member}
	return func(ctx context.Context, publish func(*holders)) error {
		for {
			began := time.Now()
			h, err := p.Holders(ctx, name, kv.Eventual) // a stream ends if the cluster has no leader
			if err != nil {
				return err
			}
			event, err := encodeHolders(h)
			if err != nil {
				return err
			}
			h.Clients = nil // the wait below would keep them in memory
			rested := time.Now().Add(httpapi.Rest(began))
			publish(event)
			if err := p.WaitHolders(ctx, h); err != nil {
				return err
			}
			if !retry.Sleep(ctx, time.Until(rested)) {
				return context.Cause(ctx)
			}
		}
	}
}
