package service

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// changeRandomKey writes or deletes one of the keys of the service web.
func changeRandomKey(c *liveCatalog, random *rand.Rand, instances int, revision kv.Revision) {
	ref := servicekey.Ref{Service: "web", ID: fmt.Sprint([]string{"a/", "a-"}[random.IntN(2)], random.IntN(instances))}
	instance := Instance{Address: "10.0.0.1", Port: 1 + random.IntN(2), Weight: 1}.Value()
	choices := []kv.KeyValue{
		{Key: ref.InstanceKey(), Value: instance},
		{Key: ref.InstanceKey(), Value: []byte("invalid")},
		{Key: ref.RetainedKey(), Value: instance},
		{Key: ref.HealthKey(), Value: servicekey.HealthValue{State: string(Down)}.Value()},
		{Key: ref.MaintenanceKey(), Value: []byte("{}")},
		{Key: ref.CrashKey(), Value: fmt.Appendf(nil, `{"instance":%s}`, instance)},
	}
	k := choices[random.IntN(len(choices))]
	k.CreateRevision, k.ModRevision = revision, revision
	if random.IntN(2) == 0 {
		c.set(string(k.Key), nil)
	} else {
		c.set(string(k.Key), &k)
	}
}

func TestLiveCatalogAgreesWithCatalog(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		c := &liveCatalog{name: "web"}
		instances := 1 + random.IntN(10)
		var last Service
		var revision kv.Revision
		for range 100 {
			for range random.IntN(1 << random.IntN(6)) {
				revision++
				changeRandomKey(c, random, instances, revision)
			}
			want := c.catalog.Service("web")
			got, isChanged := c.next(last)
			if !reflect.DeepEqual(got, want) || isChanged == reflect.DeepEqual(last, want) {
				t.Fatalf("seed %d: after %+v\ngot %+v, changed: %t\nwant %+v", seed, last, got, isChanged, want)
			}
			last.copyFrom(got)
			seen[fmt.Sprint("crashed ", len(got.Crashed) > 0)] = true
			seen[fmt.Sprint("stopped ", len(got.Stopped) > 0)] = true
			seen[fmt.Sprint("invalid ", len(got.Invalid) > 0)] = true
			seen[fmt.Sprint("empty ", len(got.Instances) == 0)] = true
			seen[fmt.Sprint("mass failure ", got.MassFailure)] = true
			seen[fmt.Sprint("changed ", isChanged)] = true
		}
	}
	if len(seen) != 12 {
		t.Errorf("the test has reached only these states: %v", seen)
	}
}

// The caller of Watch can pause for any time.
func TestLiveCatalogForgetsInstancesThatHaveGone(t *testing.T) {
	c := &liveCatalog{name: "web"}
	c.next(Service{})
	for i := range 1000 {
		key := servicekey.Ref{Service: "web", ID: fmt.Sprint(i)}.InstanceKey()
		c.set(string(key), &kv.KeyValue{Key: key})
		c.set(string(key), nil)
	}
	if len(c.changed) > 2 {
		t.Errorf("the catalog of an empty service has %d changed IDs", len(c.changed))
	}
}
