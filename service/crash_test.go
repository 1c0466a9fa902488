package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// expectCrashed compares the IDs, states and reasons of the crashed instances, and returns the
// instances.
func expectCrashed(t *testing.T, s kv.Store, when string, want ...string) []service.Instance {
	t.Helper()
	after(100 * time.Millisecond)
	found, err := service.Lookup(t.Context(), s, "web")
	must(t, err)
	var got []string
	for _, in := range found.Crashed {
		got = append(got, fmt.Sprintf("%s %s: %s", in.ID, in.State, in.Reason))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%s: got the crashed instances %q, want %q", when, got, want)
	}
	return found.Crashed
}

func TestExpiredInstanceStaysListed(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, expires := c.Node(0), time.Now().Add(ttl)
		put(t, s, ttl, 1, 2, 3, 4)
		must(t, service.Disable(t.Context(), s, "web", "4", ""))
		must(t, register(t, s, web(5)).Close(t.Context()))
		after(ttl + time.Second)
		const expired = " down: the lease has expired"
		crashed := expectCrashed(t, s, "after the expiry", "1"+expired, "2"+expired, "3"+expired)
		if late := crashed[0].Since.Sub(expires); late.Abs() > time.Second || crashed[0].Port != web(1).Port {
			t.Errorf("got %+v, want the registered instance, down since %v", crashed[0], expires)
		}
		expect(t, s, "after the expiry", "")
		if all, err := service.List(t.Context(), s); err != nil || len(all) != 1 {
			t.Errorf("got the services %v (%v), want web", all, err)
		}

		must(t, service.Deregister(t.Context(), s, "web", "2"))
		must(t, register(t, s, web(3)).Close(t.Context()))
		expectCrashed(t, s, "after a deregistration, and a restart with a planned stop", "1"+expired)
		after(59 * time.Minute)
		expectCrashed(t, s, "within the hour", "1"+expired)
		after(2 * time.Minute)
		expectCrashed(t, s, "after one hour")
	})
}

func TestReportCrash(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		r := register(t, s, web(1))
		must(t, service.ReportCrash(t.Context(), s, web(1), "exit code 1", ""))
		expect(t, s, "after the crash of a second process with the same ID", "1")
		must(t, r.Close(t.Context()))
		expectCrashed(t, s, "after the planned stop")

		must(t, service.ReportCrash(t.Context(), s, web(1), "exit code 3", strings.Repeat("ä", 5000)+"end"))
		got := expectCrashed(t, s, "after the crash", "1 down: exit code 3")[0].Output
		if want := strings.Repeat("ä", 498) + "end"; got != want {
			t.Errorf("got the output %q, want %q", got, want)
		}
		expect(t, s, "after the crash", "")
	})
}

func TestForgetEndsMassFailure(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, ttl, 0, 1, 2, 3, 4)
		put(t, s, time.Hour, 5, 6)
		after(ttl + time.Second)
		expect(t, s, "after the mass failure", "0! 1! 2! 3! 4! 5 6")
		expectCrashed(t, s, "while the instances are retained")
		ids, err := service.Forget(t.Context(), s, "web")
		if got := strings.Join(ids, " "); err != nil || got != "0 1 2 3 4" {
			t.Errorf("got the IDs %q (%v), want 0 to 4", got, err)
		}
		expectCrashed(t, s, "after Forget")
		expect(t, s, "after Forget", "5 6")
	})
}
