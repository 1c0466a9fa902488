package machine

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// A script replaces systemctl. It reports a failed service, and records the settings at each start.
func TestFailedServiceKeepsAddresses(t *testing.T) {
	dir, old, changed := t.TempDir(), loopback.For(t), loopback.For(t)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	m := &machine{Layout: setup.Layout{Dir: dir, Service: true}, flags: NewJoinCommand(cmdutil.Streams{}).Flags()}
	own := profile.Profile{Path: m.ProfileFile("prod"), ClusterID: "1", Endpoints: []string{old}}
	script := "#!/bin/sh\ncd \"${0%/*}\"\ncase $1 in show) echo failed;; *start) cat concord.yaml >>starts;; esac\n"
	for _, err := range []error{
		own.Save(), m.flags.Set("client-addr", changed),
		os.WriteFile(m.SettingsFile(), []byte("client-addr: "+old+"\n"), 0o600),
		os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o700),
		m.readSettings(true),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	err := m.start(t.Context(), &setup.State{Cluster: "prod"}, nil)
	if err == nil || !strings.Contains(err.Error(), "not saved: the service concord has failed") {
		t.Errorf("got %v, want the failure of the service", err)
	}
	starts, err := os.ReadFile(filepath.Join(dir, "starts"))
	if want := "client-addr: " + changed + "\nclient-addr: " + old + "\n"; string(starts) != want {
		t.Errorf("the service was started with %q, %v; want %q", starts, err, want)
	}
	if p, err := profile.Load(own.Path); err != nil || p.Endpoints[0] != old {
		t.Errorf("got the profile %+v, %v; want the endpoint %s", p, err, old)
	}
}

func TestStartedMemberMustBeReadyItself(t *testing.T) {
	for _, c := range []struct {
		wrong []wire.Problem
		want  string
	}{
		{nil, "<nil>"},
		{[]wire.Problem{{Name: "disk_latency", Reason: "slow", Minor: true}}, "<nil>"},
		{[]wire.Problem{{Name: "leader", Reason: "no leader"}}, "no leader"},
	} {
		self := wire.MemberStatus{Member: wire.Member{ID: "3", PeerAddrs: []string{"127.0.0.1:2380"}}, Report: &wire.Report{Wrong: c.wrong}}
		status := wire.Status{Asked: "3", Health: wire.Health{Serving: true}, Members: []wire.MemberStatus{self}}
		if got := fmt.Sprint(new(started).accept(status)); got != c.want {
			t.Errorf("with the problems %v: got %s, want %s", c.wrong, got, c.want)
		}
	}
}

func TestUnusableProfileNamesItsRenewal(t *testing.T) {
	m, s := &machine{Layout: setup.Layout{Dir: t.TempDir()}}, daemon.DefaultSettings()
	s.Peers.Addr = "127.0.0.1:2380"
	for _, err := range []error{
		m.await(t.Context(), &setup.State{Cluster: "prod"}, &s, nil),
		notReady(&s, kv.Errorf(kv.Unauthenticated, "invalid auth token")),
	} {
		var out strings.Builder
		clierr.Report(&out, err)
		if !strings.Contains(out.String(), "'concord join' with a new token") {
			t.Errorf("got %q, want the advice to join with a new token", out.String())
		}
	}
}

func TestConflictAtStartHasItsOwnAdvice(t *testing.T) {
	const advice = "rename their data directories, and then start them with --rejoin"
	conflict := &wire.Report{Wrong: []wire.Problem{{Name: "cluster_conflict", Reason: "found cluster 1", Next: advice}}}
	var s daemon.Settings
	s.Peers.Addr, s.ClientAddr = loopback.For(t), loopback.For(t)
	var out strings.Builder
	clierr.Report(&out, notReady(&s, new(started).accept(wire.Status{Members: []wire.MemberStatus{{}, {Report: conflict}}})))
	got := strings.ToLower(out.String())
	if !strings.Contains(got, advice) || !strings.Contains(got, "'rejoin: true'") || strings.Contains(got, "--peer-addr") {
		t.Errorf("got %q, want the member's advice for two clusters, and the setting for its flag", got)
	}
}

func TestFailedStartInTheForegroundIsReported(t *testing.T) {
	other, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	m, s := &machine{Layout: setup.Layout{Dir: t.TempDir()}}, daemon.DefaultSettings()
	t.Chdir(m.Dir)
	s.DataDir, s.Log.Level = m.Dir, "invalid"
	s.ClientAddr = other.Addr().String()
	s.Cluster.Name, s.Cluster.Secret, s.Cluster.Join = "test", secret.New(), []string{other.Addr().String()}
	if failed, err := m.runForeground(t.Context(), nil, &s, nil); !failed {
		t.Fatalf("the start has not failed: %v", err)
	}
	_ = other.SetDeadline(time.Now().Add(time.Second))
	report, err := other.Accept()
	if err != nil {
		t.Fatalf("the other member got no report: %v", err)
	}
	_ = report.Close()
}
