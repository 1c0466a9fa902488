package servicesapi

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

const (
	// eventPause is the shortest time between two events, so that a burst of changes shares them.
	eventPause = 20 * time.Millisecond
	// Like [service.Watch], a feed waits for massFailureDelay before it reports that a service of
	// at least massFailureSize instances has lost most of them. The leader may retain them then.
	massFailureDelay = 50 * time.Millisecond
	massFailureSize  = 5
)

// followHealthy returns the source of the feed that contains the healthy instances of a service.
// Unlike [service.Watch], it does not visit the instances that have not changed.
func followHealthy(store kv.Store, name string) httpapi.Source[healthyList] {
	return func(ctx context.Context, publish func(*healthyList)) error {
		list := newHealthyList()
		list.updater = newUpdater(store, name)
		t := list.updater.tracker
		published := false
		return list.updater.run(ctx, func() time.Duration {
			u, ok := t.takeUnlessHalved(list.count())
			if !ok {
				retry.SleepWhileOpen(ctx, store, massFailureDelay)
				u = t.take()
			}
			began := time.Now()
			if list.apply(u) || !published {
				publish(list)
				published = true
			}
			return max(eventPause, httpapi.Rest(began))
		})
	}
}

// update contains the changes of the healthy instances of a service.
type update struct {
	// complete is true if healthy contains all healthy instances, and not only the changed ones.
	complete    bool
	healthy     []service.Instance
	others      []string // the IDs of changed instances that are gone or not healthy
	massFailure bool
}

// tracker keeps a copy of one service, and notes which instances have changed.
type tracker struct {
	name string

	mu      sync.Mutex
	catalog service.Catalog
	// The IDs of the instances that are up, that are retained, and whose keys have changed since
	// the last update.
	up, retained, touched map[string]bool
	wasOrdinary           bool // at the last update
}

func newTracker(name string) *tracker {
	return &tracker{name: name, up: map[string]bool{}, retained: map[string]bool{}, touched: map[string]bool{}}
}

func (t *tracker) record(prefix string, view *keymirror.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range view.Changed {
		key := prefix + name
		if k, exists := view.Keys[name]; exists {
			t.catalog.Put(k)
		} else {
			t.catalog.Delete(key)
		}
		_, ref := servicekey.Parse(key)
		in, _ := t.catalog.Instance(t.name, ref.ID) // a missing instance has no state
		setMember(t.up, ref.ID, in.State == service.Up)
		setMember(t.retained, ref.ID, in.Retained)
		t.touched[ref.ID] = true
	}
}

func setMember(set map[string]bool, id string, isMember bool) {
	if isMember {
		set[id] = true
	} else {
		delete(set, id)
	}
}

// takeService returns the whole service. A feed uses either this method or take.
func (t *tracker) takeService() service.Service {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touched = map[string]bool{}
	return t.catalog.Service(t.name)
}

// takeUnlessHalved is like take, unless most of the instances that were healthy before have failed
// and none is retained.
func (t *tracker) takeUnlessHalved(before int) (_ update, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if before >= massFailureSize && len(t.retained) == 0 && 2*len(t.up) < before {
		return update{}, false
	}
	return t.takeLocked(), true
}

// take returns the changes since the previous update.
func (t *tracker) take() update {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.takeLocked()
}

func (t *tracker) takeLocked() (u update) {
	// In the ordinary case, an instance is healthy if it is up. In the others, its health depends
	// on the other instances; see [service.Service.Healthy].
	isOrdinary := len(t.up) > 0 && len(t.retained) == 0
	if isOrdinary && t.wasOrdinary {
		for id := range t.touched { // the order has no effect
			if in, _ := t.catalog.Instance(t.name, id); t.up[id] {
				u.healthy = append(u.healthy, in)
			} else {
				u.others = append(u.others, id)
			}
		}
	} else {
		s := t.catalog.Service(t.name)
		u = update{complete: true, healthy: s.Healthy(), massFailure: s.MassFailure}
	}
	t.wasOrdinary = isOrdinary
	t.touched = map[string]bool{} // a cleared map would keep its size, and make each loop slow
	return u
}
