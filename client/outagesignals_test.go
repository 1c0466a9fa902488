package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// A watch of a client waits silently for another member, so the packages that use watches must
// detect an outage themselves.
func TestSignalsReportAnOutage(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testSignalsReportAnOutage)
}

func testSignalsReportAnOutage(t *testing.T) {
	cluster := concordtest.Start(t, 3)
	cluster.WaitReady()
	addr, _ := serveCluster(t, cluster.Node(2), cluster.Node(2), server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	binding, err := config.BindJSON(ctx, c, "port", 1)
	if err != nil {
		t.Fatal(err)
	}
	defer binding.Close()

	var outage error
	for _, err := range coord.NewElection(c, "web").Observe(ctx) {
		switch {
		case err != nil:
			if kv.CodeOf(err) != kv.Unavailable {
				t.Fatalf("Observe: got %v, want an unavailable store", err)
			}
			if outage == nil {
				poll.Until(t, "the binding reports the outage", func() bool { return binding.Err() != nil })
			}
			outage = err
			cluster.Heal()
		case outage == nil:
			cluster.Partition([]int{0, 1}, []int{2})
		default:
			return
		}
	}
	t.Errorf("Observe has reported the outage as %v; want an error, and then the leader again", outage)
}
