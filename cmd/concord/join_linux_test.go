package main

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestInitPrintsTokenToTerminal(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	screen, tty := processtest.OpenTerminal(t)
	cmd := s.command(context.Background(), n1.initArgs()...)
	cmd.Stdout = tty
	process := cluster.StartFor(t, cmd)
	s.check(tty.Close()) // the read ends if the process ends
	defer time.AfterFunc(2*time.Minute, process.Kill).Stop()
	for lines := bufio.NewScanner(screen); lines.Scan(); {
		if text, ok := strings.CutPrefix(strings.TrimSpace(lines.Text()), "concord join --dir n1 "); ok {
			if token, err := invitation.ParseToken(text); err != nil || token.Uses != 2 || token.Endpoints[0] != n1.clients {
				t.Errorf("got %+v, %v; want a token for two machines, with the address %s", token, err, n1.clients)
			}
			return
		}
	}
	t.Error("the command has printed no join token")
}

func TestMemberOfDirectoryContinuesAfterHangup(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	hangUp := func(m *siteMachine, args []string) {
		cmd := s.command(context.Background(), args...)
		m.process = cluster.StartFor(t, cmd)
		m.await("Ctrl-C")
		s.check(cmd.Process.Signal(syscall.SIGHUP))
		m.await("received SIGHUP")
		m.root(0, "", "put", "a", "1", "--endpoints", m.clients)
	}
	hangUp(n1, n1.initArgs())
	hangUp(n2, n2.joinArgs(n1.root(0, "", "cluster", "invite")))
	s.check(n2.process.Terminate())
}

// TestJoinWithSeveralNetworks uses machines whose default route leads to a network that they do not
// share, and which have the same address on a container bridge.
func TestJoinWithSeveralNetworks(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	hub, err := cluster.NewNamespace("hub")
	need.That(t, err == nil, fmt.Sprint("root and iproute2: ", err))
	t.Cleanup(func() { s.check(hub.Delete()) })
	network, err := cluster.NewNetwork(hub, 3, 1)
	t.Cleanup(func() { s.check(network.Close()) })
	s.check(err)
	var machines []*siteMachine
	for i, host := range network.Hosts {
		for command := range strings.SplitSeq(fmt.Sprintf("link add docker0 up type bridge,addr add 172.17.0.1/16 dev docker0,"+
			"link add pub0 up type veth peer name pub1,link set pub1 up,addr add 192.168.7%d.5/24 dev pub0,"+
			"route add default via 192.168.7%[1]d.1", i), ",") {
			s.check(host.IP(command))
		}
		own := *s
		own.network = host
		machines = append(machines, own.machine(fmt.Sprint("n", i+1)))
	}
	n1, n2, n3 := machines[0], machines[1], machines[2]
	n1.start([]string{"init", "--start", "n1", "--name", "n1"}).await("Started n1")
	token := n1.root(0, "", "cluster", "invite", "--machines", "2")
	join := func(m *siteMachine, flags ...string) []string {
		return append([]string{"join", token, "--dir", m.name, "--name", m.name}, flags...)
	}
	n2.run(2, "127.0.0.1:2380.*not used.*--peer-addr "+cluster.Addr(0, 1), "", join(n2, "--peer-addr", "127.0.0.1:2380")...)
	n2.run(1, "does not have the address 10.77.0.99", "", join(n2, "--client-addr", "10.77.0.99:2379")...)
	n2.start(join(n2)).await("--client-addr " + cluster.Addr(0, 0)).await("n2 joined")
	n3.start(join(n3)).await("n3 joined concord: 3 of 3 voters")
	members := n3.root(0, "", "cluster", "members")
	if strings.Contains(members, "172.17.") || strings.Contains(members, "192.168.71.") || strings.Contains(members, "192.168.72.") {
		t.Errorf("a machine advertises an address that the others cannot reach:\n%s", members)
	}

	// The first machine has no seeds, so the others must find it.
	n1.process.Kill()
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	n1.start([]string{"init", "--start", "n1"}).await("Started n1")
}

func TestRunningMemberHidesJoinToken(t *testing.T) {
	s := newTokenSite(t)
	token, n2 := s.token(2, kv.RootName, nil).Encode(), s.machine("n2")
	n2.start(n2.joinArgs(token)).await("n2 joined")
	cfg, err := client.LoadProfile(n2.home)
	s.check(err)
	cfg.Endpoints = []string{n2.clients}
	c, err := client.New(cfg)
	s.check(err)
	defer c.Close()
	var vars struct{ Cmdline []string }
	s.check(c.CallHTTP(t.Context(), http.MethodGet, "/debug/vars", nil, &vars))
	for place, text := range map[string]string{
		"/debug/vars":      strings.Join(vars.Cmdline, " "),
		"the process list": s.read("/proc", strconv.Itoa(n2.process.Cmd.Process.Pid), "cmdline"),
	} {
		if strings.Contains(text, token[20:]) || !strings.Contains(text, n2.peers) {
			t.Errorf("%s shows %q, want all arguments except the token", place, text)
		}
	}
}

// A build with cgo executes itself again to set its timer slack. That must not repeat the setup
// inside the member's directory.
func TestSetupRunsOnce(t *testing.T) {
	m := newSite(t).machine("n1")
	m.start(m.flags("init", "--start", "n1")).await("Started n1")
	if _, err := os.Stat(filepath.Join(m.home, "n1")); !os.IsNotExist(err) {
		t.Errorf("looking for a second member inside the first: got error %v, want that it does not exist", err)
	}
}
