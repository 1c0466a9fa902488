package member

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestOthersLearnWhyAMemberCannotStart(t *testing.T) {
	t.Parallel()
	c := newTestClusterOn(t, realNetwork{t}, 3, slowElections()) // the doctor does not run on a virtual network
	c.openAll()
	poll.Until(t, "the record has the addresses", func() bool { return len(doctor.LastPeerAddrs(c.dirs[2]).Voters) == 2 })
	ReportFailedStart(t.Context(), Config{Dir: c.dirs[2]}, "a second process")
	c.close(2)
	if o, err := c.nodes[0].Overview(t.Context()); err != nil || o.Members[2].Failure != "" {
		t.Fatalf("a running member was recorded as failed: %v, %v", o.Health(), err)
	}
	taken := succeeds[net.Listener](t)(net.Listen("tcp", c.peers["n3"]))
	c.refusesStart(2, "cannot listen")
	checkErr(t, "free the port", taken.Close(), nil)
	c.waitStatus(0, "cannot listen for connections from other members")
	ReportFailedStart(t.Context(), Config{Dir: c.dirs[2]}, "a typo")
	c.waitStatus(0, "n3 has failed (cannot start: a typo)")

	withoutRecord := Config{Name: "n3", Dir: t.TempDir(), Cluster: ClusterConfig{SeedAddrs: []string{c.peers["n1"], c.peers["n2"]}}}
	ReportFailedStart(t.Context(), withoutRecord, "a wrong directory")
	c.waitStatus(0, "n3 has failed (cannot start: a wrong directory)")
	withoutRecord.Name = "n4"
	ReportFailedStart(t.Context(), withoutRecord, "a typo")
	if j := c.nodes[0].LastFailedJoin(); j == nil || j.Name != "n4" {
		t.Errorf("the failed join is %+v", j)
	}
}

func TestOthersLearnWhyAMemberHasStopped(t *testing.T) {
	t.Parallel()
	c := newTestClusterOn(t, realNetwork{t}, 3, slowElections())
	c.openAll()
	c.close(2)
	process := &Process{Shared: true, NextStartFault: func() string { return "no secret" }}
	ctx, stop := context.WithCancel(WithHost(t.Context(), Host{Process: process}))
	defer stop()
	c.nodes[2] = succeeds[*Node](t)(openWith(ctx, c.dirs[2], c.options(2)...))
	c.waitReady(2)
	stop()
	c.close(2)
	o := succeeds[kv.Overview](t)(c.nodes[0].Overview(t.Context()))
	// A new release or new settings can still start, so this is no failure.
	if n3 := o.Members[2]; n3.Failure != "" || !strings.Contains(n3.Err, "may prevent its start: no secret") {
		t.Errorf("got the failure %q and the error %q", n3.Failure, n3.Err)
	}
}

type singleUseListener struct{ net.Listener }

func (singleUseListener) Again() (net.Listener, error) { return nil, net.ErrClosed }

func TestOthersLearnWhyASecondAttemptCannotStart(t *testing.T) {
	t.Parallel()
	c := newTestClusterOn(t, realNetwork{t}, 3, slowElections())
	c.openAll()
	c.close(2)
	checkErr(t, "lose the log", os.RemoveAll(filepath.Join(c.dirs[2], "wal")), nil)
	rejoin := func(cfg *Config) {
		cfg.Rejoin = true
		cfg.PeerListener = singleUseListener{succeeds[net.Listener](t)(net.Listen("tcp", c.peers["n3"]))}
	}
	if _, err := openWith(t.Context(), c.dirs[2], append(c.options(2), rejoin)...); !WasReported(err) {
		t.Fatalf("the error %v was not reported", err)
	}
	c.waitStatus(0, "cannot start: reopen the listener")
}
