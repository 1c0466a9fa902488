package gate

import (
	"cmp"
	"context"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// Feed starts a watch that passes its events to a callback. ctx must carry the client's identity;
// see [kv.WithCaller].
func (g *Gate) Feed(ctx context.Context, w kv.WatchRequest, to kv.WatchHandler) kv.CallbackWatch {
	return g.feeder.Feed(ctx, w, to)
}

// watchFeeder adapts a [kv.Watcher] to the interface [kv.CallbackWatcher].
type watchFeeder struct{ kv.Store }

// watchFeed is a watch with its own goroutine.
type watchFeed struct {
	begin            func()
	progressRequests chan struct{}
}

func (s watchFeeder) Feed(ctx context.Context, w kv.WatchRequest, to kv.WatchHandler) kv.CallbackWatch {
	asks := make(chan struct{}, 1)
	w.ProgressRequests = asks
	return &watchFeed{progressRequests: asks, begin: sync.OnceFunc(func() {
		go func() {
			for batch, err := range s.Watch(ctx, w) {
				if !to.Take(batch, err) || err != nil {
					return
				}
			}
			to.Take(kv.WatchBatch{}, cmp.Or(ctx.Err(), error(kv.ErrClosed)))
		}()
	})}
}

func (p *watchFeed) Wake() { p.begin() }

func (p *watchFeed) AskProgress() bool {
	select {
	case p.progressRequests <- struct{}{}:
		p.Wake()
		return true
	default:
		return false
	}
}
