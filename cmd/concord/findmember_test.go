//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

// testHost is a machine with its own network, a directory for data, and a host name that can
// change.
type testHost struct {
	*testing.T
	cluster.Namespace
	dir, name, program string
}

// newTestHost skips the test if this process cannot create a network namespace.
func newTestHost(t *testing.T) *testHost {
	t.Helper()
	ns, err := cluster.NewNamespace(t.Name())
	need.That(t, err == nil, fmt.Sprint("root and iproute2: ", err))
	t.Cleanup(func() {
		if err := ns.Delete(); err != nil {
			t.Error(err)
		}
	})
	h := &testHost{T: t, Namespace: ns, dir: t.TempDir(), name: "h1", program: filepath.Join(t.TempDir(), "concord")}
	self, err := os.Executable()
	if err == nil {
		err = os.Symlink(self, h.program) // TestMain runs main under this name
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(h.dir, "secret"), []byte(concord.NewSecret()), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// start starts a member and returns its client address.
func (h *testHost) start(clusterName string, flags ...string) (*cluster.Process, string) {
	h.Helper()
	p := h.launch(clusterName, flags...)
	return p, h.addr(p)
}

// addr waits until a member serves clients, and returns its client address.
func (h *testHost) addr(p *cluster.Process) string {
	h.Helper()
	addr, err := p.WaitFor(clientAddrPattern)
	if err != nil {
		h.Fatal(err)
	}
	return addr
}

// launch starts a member of a cluster that one member can form.
func (h *testHost) launch(clusterName string, flags ...string) *cluster.Process {
	h.Helper()
	script := `echo "$0" > /proc/sys/kernel/hostname && exec "$@"`
	cmd := h.Command("unshare", append([]string{"--uts", "sh", "-c", script, h.name, h.program, "serve", "--cluster", clusterName,
		"--secret-file", "secret", "--bootstrap-expect", "1", "--no-multicast"}, flags...)...)
	cmd.Dir = h.dir
	p, err := cluster.Start(cmd, "")
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(p.Kill)
	return p
}

func (h *testHost) stop(members ...*cluster.Process) {
	h.Helper()
	for _, p := range members {
		if err := p.Terminate(); err != nil {
			h.Fatalf("%v:\n%s", err, p.Output())
		}
	}
}

// client runs a command for the member at addr and returns its output.
func (h *testHost) client(addr string, args ...string) string {
	h.Helper()
	out, err := h.Command(h.program, append(args, "--endpoints", addr, "--timeout", "1m")...).CombinedOutput()
	if err != nil {
		h.Fatalf("concord %v: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// TestTwoClustersOnOneHost starts members of two clusters with the same default settings in every
// order. Each member finds its data again, although the other one can use its ports.
func TestTwoClustersOnOneHost(t *testing.T) {
	need.Long(t)
	t.Parallel()
	h := newTestHost(t)
	for i, order := range [][]string{{"a", "b"}, {"b", "a"}, {"b"}, {"a"}, {"a", "b"}} {
		var members []*cluster.Process
		var addrs []string
		for _, name := range order {
			p, addr := h.start(name)
			if i == 0 {
				h.client(addr, "put", "cluster", name)
			}
			if got := h.client(addr, "get", "cluster"); got != name {
				t.Errorf("start %v: the member of cluster %s at %s returned %q", order, name, addr, got)
			}
			members, addrs = append(members, p), append(addrs, addr)
		}
		if len(order) == 2 && (slices.Contains(addrs[1:], addrs[0]) || !slices.Contains(addrs, "127.0.0.1:2379")) {
			t.Errorf("start %v: the members use the client addresses %v", order, addrs)
		}
		h.stop(members...)
	}
}

// TestSimultaneousRestart starts three members with the same command line at the same time. Each
// uses its data and its ports again.
func TestSimultaneousRestart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	h := newTestHost(t)
	const join = "127.0.0.1:2380,127.0.0.1:2480,127.0.0.1:2580"
	var members []*cluster.Process
	for range 3 {
		p, _ := h.start("a", "--join", join)
		members = append(members, p)
	}
	h.stop(members...)
	members = nil
	for range 3 {
		members = append(members, h.launch("a", "--join", join))
	}
	for _, p := range members {
		addr := h.addr(p)
		if name := map[string]string{"127.0.0.1:2379": "h1 ", "127.0.0.1:2479": "h1-2 ", "127.0.0.1:2579": "h1-3 "}[addr]; name == "" || !strings.Contains(p.Output(), "member "+name) {
			t.Errorf("a member has the client address %s:\n%s", addr, p.Output())
		}
	}
	h.stop(members...)
}

// TestNewHostName starts a member on the same disk after the host name has changed, as when a
// container is created again.
func TestNewHostName(t *testing.T) {
	need.Long(t)
	t.Parallel()
	h := newTestHost(t)
	for i, flags := range [][]string{nil, {"--client-addr", "127.0.0.1:2379"}, nil} {
		h.name = []string{"h1", "h2", "h3"}[i]
		p, addr := h.start("c", flags...)
		if i == 0 {
			h.client(addr, "put", "a", "1")
		}
		if got := h.client(addr, "get", "a"); got != "1" {
			t.Errorf("host %s: got %q for the key, want 1:\n%s", h.name, got, p.Output())
		}
		h.stop(p)
	}
	if dirs, err := os.ReadDir(filepath.Join(h.dir, "data", "dev", "c")); err != nil || len(dirs) != 1 {
		t.Errorf("got data directories %v, %v, want one", dirs, err)
	}
}

// TestAdvertisedAddrs checks the client addresses in the member list of a member that listens on
// all addresses.
func TestAdvertisedAddrs(t *testing.T) {
	need.Long(t)
	t.Parallel()
	h := newTestHost(t)
	for _, c := range []struct {
		flags []string
		want  string
	}{
		{nil, "127.0.0.1:2379"}, // the network has no other address
		{[]string{"--client-advertise", "kv.example.com:2379"}, "kv.example.com:2379"},
	} {
		p, addr := h.start("c", append(c.flags, "--client-addr", "0.0.0.0:2379", "--insecure")...)
		var got string
		err := cluster.Retry(t.Context(), time.Minute, func(context.Context) error { // the member updates its entry after the start
			got = h.client(addr, "cluster", "members")
			if !strings.Contains(got, " "+c.want) {
				return fmt.Errorf("got members %s, want the client address %s", got, c.want)
			}
			return nil
		})
		if err != nil || strings.Contains(got, "[::]:2379") {
			t.Errorf("flags %v: %v, members %s", c.flags, err, got)
		}
		h.stop(p)
	}
}
