package servicesapi

import (
	"context"
	"fmt"
	"hash/maphash"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// snapshot is one state of a watched service.
type snapshot struct {
	updater *updater
	service *service.Service
	bytes   int64        // the approximate size of the longest event
	seed    maphash.Seed // the same in all snapshots of a feed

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

// pausePerInstance limits the rate of snapshots. Without it, a change of all n instances would take
// O(n²) time.
const pausePerInstance = 20 * time.Microsecond

// followStates returns the source of the feed that contains the complete states of a service.
// Unlike [service.Watch], it can tell a stream when a revision is published.
func followStates(store kv.Store, name string) httpapi.Source[snapshot] {
	return func(ctx context.Context, publish func(*snapshot)) error {
		seed := maphash.MakeSeed()
		u := newUpdater(store, name)
		var last service.Service
		return u.run(ctx, func() time.Duration {
			s := u.tracker.takeService()
			mayBeRetained := len(last.Instances) >= massFailureSize && !s.MassFailure
			if mayBeRetained && 2*len(s.Healthy()) < len(last.Healthy()) {
				retry.SleepWhileOpen(ctx, store, massFailureDelay)
				s = u.tracker.takeService()
			}
			if reflect.DeepEqual(last, s) {
				return 0
			}
			last = s
			publish(&snapshot{updater: u, service: &s, bytes: eventBytes(&s), seed: seed, encoded: map[string]encoded{}})
			return time.Duration(len(s.Instances)+len(s.Crashed)) * pausePerInstance
		})
	}
}

// encode returns the data of the event for a query.
func (s *snapshot) encode(q *query) encoded {
	key := fmt.Sprintf("%s %t %q %q", q.format, q.all, q.tags, q.id)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.encoded[key]
	if !ok {
		e.data = q.eventData([]service.Service{q.selected(*s.service)}, true)
		e.hash = maphash.Bytes(s.seed, e.data)
		if len(s.encoded) < maxEncoded && int64(len(s.encoded))*s.bytes < maxEncodedBytes {
			s.encoded[key] = e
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

// stateSender sends all selected instances in each event, so a client that reconnects needs no
// earlier events.
type stateSender struct {
	stream *httpapi.Stream
	query  *query
	sent   uint64 // the hash of the last event
}

func (*stateSender) bytes(latest *snapshot) int64 { return latest.bytes }

func (*stateSender) updater(latest *snapshot) *updater { return latest.updater }

func (s *stateSender) take(latest *snapshot) (send func() error) {
	return func() error { return s.send(latest) } // a snapshot never changes
}

func (s *stateSender) send(latest *snapshot) error {
	e := latest.encode(s.query)
	if e.hash == s.sent {
		return nil
	}
	s.sent = e.hash
	return s.stream.SendData(e.data)
}
