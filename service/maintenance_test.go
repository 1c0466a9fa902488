package service_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// withoutMaintenanceKeys returns the healthy instances as a client of the first release computes
// them.
func withoutMaintenanceKeys(t *testing.T, s kv.Store, rev kv.Revision) string {
	t.Helper()
	res, err := s.Range(t.Context(), kv.Range{Key: []byte(service.Prefix), End: kv.Prefix([]byte(service.Prefix)), Revision: rev})
	must(t, err)
	var c service.Catalog
	for _, k := range res.KVs {
		if !strings.HasSuffix(string(k.Key), "/maintenance/health") {
			c.Put(k)
		}
	}
	return describe(c.Service("web"))
}

func lookup(t *testing.T, s kv.Store) service.Service {
	t.Helper()
	got, err := service.Lookup(t.Context(), s, "web")
	must(t, err)
	return got
}

func TestDisabledInstanceIsHiddenAtEveryRevision(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		s, ctx := c.Node(0), t.Context()
		checked := web(1)
		checked.Check = &service.Check{URL: "tcp"}
		r := register(t, s, web(1))
		must(t, service.Disable(ctx, s, "WEB", "1", "new disk"))
		first := s.Status().Revision
		if in := lookup(t, s).Instances[0]; !in.Disabled || in.State != service.Down || in.Reason != "disabled: new disk" {
			t.Errorf("got %+v, want a disabled instance with the reason", in)
		}
		must(t, r.Close(ctx))
		after(time.Second)
		if got := lookup(t, s); len(got.Instances) != 0 || len(got.Stopped) != 1 || got.Stopped[0].Reason != "disabled: new disk" {
			t.Errorf("got %+v, want only a stopped instance with the reason", got)
		}
		for i, in := range []service.Instance{web(1), checked, checked, web(1)} {
			_, err := service.Put(ctx, c.Node(i%3), in, ttl+time.Duration(i)*time.Second)
			must(t, err)
			after(time.Second)
		}
		must(t, service.Deregister(ctx, s, "web", "1"))
		res, err := c.Node(2).Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(service.Prefix + "web/1"), Value: web(1).Value()}}})
		if err != nil || len(res.Ops) != 1 {
			t.Fatalf("got the results %+v (%v), want one result", res.Ops, err)
		}
		after(time.Minute)
		for rev := first; rev <= s.Status().Revision; rev++ {
			if got := withoutMaintenanceKeys(t, s, rev); got != "" {
				t.Errorf("revision %d: an older client receives the instances %q", rev, got)
			}
		}
		expect(t, s, "while disabled", "")
		must(t, service.Enable(ctx, s, "web", "1"))
		expect(t, s, "after Enable", "1")
		must(t, service.Enable(ctx, s, "web", "1"))
	})
}

func TestEnableRestoresResultOfCheck(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, in := c.Node(0), web(1)
		in.Check = &service.Check{URL: "tcp"}
		register(t, s, in)
		must(t, service.Disable(t.Context(), s, "web", "1", ""))
		after(time.Minute)
		expect(t, s, "while disabled", "")
		must(t, service.Enable(t.Context(), s, "web", "1"))
		if got := lookup(t, s).Instances[0]; got.State != service.Unknown || !strings.Contains(got.Reason, "no member runs health checks") {
			t.Errorf("got %+v, want the state unknown, because no member runs checks", got)
		}
	})
}

func TestMaintenanceAndMassFailure(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, time.Minute, 1, 2, 3, 4, 5, 6)
		for _, change := range []func(id string) error{
			func(id string) error { return service.Disable(t.Context(), s, "web", id, "") },
			func(id string) error { return service.Enable(t.Context(), s, "web", id) },
		} {
			must(t, errors.Join(change("1"), change("2"), change("3"), change("4")))
			after(time.Second)
			if got := lookup(t, s); got.MassFailure {
				t.Fatalf("got a mass failure with the instances %q", describe(got))
			}
		}
		must(t, service.Disable(t.Context(), s, "web", "1", ""))
		after(time.Minute)
		expect(t, s, "after the leases have expired", "2! 3! 4! 5! 6!")
		must(t, service.Disable(t.Context(), s, "web", "2", ""))
		if got := withoutMaintenanceKeys(t, s, 0); got != "3! 4! 5! 6!" {
			t.Errorf("an older client receives %q, want 3! 4! 5! 6!", got)
		}
	})
}

func TestDisableRejectsInvalidRequests(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, time.Minute, 1)
		for _, err := range []error{service.Disable(t.Context(), s, "web", "2", ""), service.Enable(t.Context(), s, "web", "2")} {
			if !errors.Is(err, service.ErrNotRegistered) {
				t.Errorf("unknown ID: got %v, want ErrNotRegistered", err)
			}
		}
		for _, reason := range []string{"a\nb", "\x1b[2J", "\xff", strings.Repeat("a", 501)} {
			if err := service.Disable(t.Context(), s, "web", "1", reason); kv.CodeOf(err) != kv.InvalidArgument {
				t.Errorf("reason %q: got %v, want an invalid argument", reason, err)
			}
		}
		expect(t, s, "after the errors", "1")
	})
}

func TestSlashesAndSpaces(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		for _, id := range []string{"a", "a/health", "a/maintenance/health", "a/retained"} {
			register(t, s, service.Instance{Service: "web", ID: id, Address: "10.0.0.1", Port: 1, Tags: []string{"a || b", "c", "d,e"}})
		}
		must(t, service.Disable(t.Context(), s, "web", "a/retained", ""))
		_, err := kv.Put(t.Context(), s, service.Prefix+"web/a/b", web(1).Value())
		must(t, err)
		after(time.Minute)
		expect(t, s, "with slashes", "a a/health a/maintenance/health")
		if got := lookup(t, s); len(got.Healthy("A || B", "c", "d,e")) != 3 || len(got.Invalid) != 1 {
			t.Errorf("got %+v, want three instances with both tags, and the key with the plain slash as invalid", got)
		}
		k, err := kv.Get(t.Context(), s, service.Prefix+"web/a%2Fhealth", kv.Strong)
		if err != nil || !strings.Contains(string(k.Value), `"tags":["c"]`) {
			t.Errorf("got %s (%v), want only the tag without spaces in the field tags", k.Value, err)
		}
	})
}
