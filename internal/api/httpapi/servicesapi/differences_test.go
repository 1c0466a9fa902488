package servicesapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// pipeline contains the steps from a changed key of the service web to its list.
type pipeline struct {
	tracker  *tracker
	list     *healthyList
	revision kv.Revision
}

func newPipeline() *pipeline { return &pipeline{tracker: newTracker("web"), list: newHealthyList()} }

// write records a put, or a deletion if the value is empty.
func (p *pipeline) write(key []byte, value string) {
	p.revision++
	prefix := servicekey.ServicePrefix("web")
	name := string(key[len(prefix):])
	view := &keymirror.View{Changed: []string{name}}
	if value != "" {
		view.Keys = map[string]kv.KeyValue{name: {Key: key, Value: []byte(value), CreateRevision: 1, ModRevision: p.revision}}
	}
	p.tracker.record(prefix, view)
}

func instanceRef(id int) servicekey.Ref {
	return servicekey.Ref{Service: "web", ID: fmt.Sprint("i/", id)}
}

// client applies events to its copy of a service.
type client struct {
	query   query
	pause   int // the average number of updates between two events
	version int64
	digest  httpapi.Digest
	byID    map[string]service.Instance
}

func (c *client) catchUp(t *testing.T, list *healthyList) (e wire.ServiceDifferences) {
	m := list.after(c.version)
	d := c.query.difference(c.digest, m)
	c.version, c.digest = m.version, d.digest
	var text bytes.Buffer
	text.Write(d.encode(func(part []byte) { text.Write(part) }))
	decoder := json.NewDecoder(&text)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&e); err != nil {
		t.Fatal(err)
	}
	if e.Reset {
		c.byID = map[string]service.Instance{}
	}
	for _, id := range e.Removed {
		delete(c.byID, id)
	}
	for _, in := range e.Instances {
		c.byID[in.ID] = in
	}
	return e
}

// TestDifferencesEqualLookups checks that clients of any speed get the result of a lookup, also
// while no instance is up, and during a mass failure.
func TestDifferencesEqualLookups(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	oneOf := func(texts ...string) string { return texts[random.IntN(len(texts))] }
	p := newPipeline()
	clients := []*client{
		{pause: 1, version: noVersion},
		{pause: 2, version: noVersion, query: query{tags: []string{"V2"}}},
		{pause: 3, version: noVersion, query: query{id: "i/1"}},
		{pause: 300, version: noVersion},
	}
	for range 3000 {
		ref := instanceRef(random.IntN(4))
		instance := fmt.Sprintf(`{"address":"10.0.0.1","port":%s,"tags":["%s"]}`, oneOf("80", "81"), oneOf("v1", "v2"))
		switch random.IntN(4) {
		case 0:
			p.write(ref.InstanceKey(), oneOf(instance, instance, instance, "invalid", ""))
		case 1:
			p.write(ref.HealthKey(), oneOf(`{"state":"up"}`, `{"state":"down"}`, `{"state":"unknown"}`, ""))
		case 2:
			p.write(ref.RetainedKey(), oneOf(instance, "", "", "", "", ""))
		case 3:
			p.write(ref.MaintenanceKey(), oneOf(`{}`, "", "", ""))
		}
		if random.IntN(3) == 0 {
			continue
		}
		p.list.apply(p.tracker.take())
		for _, c := range clients {
			if random.IntN(c.pause) != 0 {
				continue
			}
			e := c.catchUp(t, p.list)
			want := c.query.selected(p.tracker.catalog.Service("web"))
			got := []service.Instance{}
			for _, id := range slices.Sorted(maps.Keys(c.byID)) {
				got = append(got, c.byID[id])
			}
			if !reflect.DeepEqual(got, want.Instances) || e.MassFailure != want.MassFailure {
				t.Fatalf("seed %d, query %+v: got %+v after %+v, want %+v", seed, c.query, got, e, want)
			}
			if fresh := c.query.difference(httpapi.Digest{}, p.list.after(noVersion)); fresh.digest != c.digest {
				t.Fatalf("seed %d: got the digest %s, but a new stream has %s", seed, c.digest, fresh.digest)
			}
		}
		if len(p.list.log) > 2*minLog {
			t.Fatalf("seed %d: the log has %d changes, want at most %d", seed, len(p.list.log), 2*minLog)
		}
	}
}

const plainInstance = `{"address":"10.0.0.1","port":80}`

func filledPipeline(instances int) *pipeline {
	p := newPipeline()
	for id := range instances {
		p.write(instanceRef(id).InstanceKey(), plainInstance)
	}
	p.list.apply(p.tracker.take())
	return p
}

// TestChangeVisitsOneInstance checks that the work for a change does not grow with the service.
func TestChangeVisitsOneInstance(t *testing.T) {
	for _, size := range []int{20, 200} {
		p := filledPipeline(size)
		version := p.list.version
		for _, value := range []string{plainInstance, ""} {
			p.write(instanceRef(size).InstanceKey(), value)
			u := p.tracker.take()
			p.list.apply(u)
			m := p.list.after(version)
			version = m.version
			if visited := len(u.healthy) + len(u.others); u.complete || visited != 1 || len(m.changes) != 1 {
				t.Errorf("%d instances: the feed has visited %d, and a stream %d; want 1 each", size, visited, len(m.changes))
			}
		}
	}
}

func TestLossOfMostInstancesIsDelayed(t *testing.T) {
	p := filledPipeline(6)
	for id := range 4 {
		p.write(instanceRef(id).InstanceKey(), "")
	}
	if u, ok := p.tracker.takeUnlessHalved(p.list.count()); ok {
		t.Fatalf("got %+v, want no update before the leader can retain the instances", u)
	}
	for id := range 4 {
		p.write(instanceRef(id).RetainedKey(), `{"address":"10.0.0.2","port":80}`)
	}
	if u, ok := p.tracker.takeUnlessHalved(p.list.count()); !ok || !u.massFailure || len(u.healthy) != 6 {
		t.Errorf("got %+v, want a mass failure with six instances", u)
	}
}
