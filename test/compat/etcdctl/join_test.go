package etcdctl

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// TestJoinedClusterHealth connects to the advertised address of each member, and verifies its
// certificate. The members have different addresses, of which the first member knew only its own.
func TestJoinedClusterHealth(t *testing.T) {
	p := &prod{T: t, dir: t.TempDir(), concord: cluster.ConcordFor(t), etcdctl: cluster.BuildFor(t, "etcdctl", ".", cluster.EtcdctlPackage)}
	c := p.newCluster(4)
	first, last := c.Members[0], c.Members[3]
	onHost := func(host int, addr string) string {
		return strings.Replace(addr, "127.0.0.1", fmt.Sprint("127.0.0.", host), 1)
	}
	start := func(m *cluster.Member, variable string, args ...string) {
		m.Args = args
		m.BeforeStart = func(cmd *exec.Cmd) {
			cmd.Dir = p.dir
			cmd.Env = append(os.Environ(), "CONCORD_NO_MULTICAST=true", "CONCORD_DNS_ADDR=off", "CONCORD_GOSSIP_ADDR=127.0.0.1:0", variable)
		}
		p.start(m)
	}
	await := func(member *cluster.Member, pattern string) {
		if _, err := member.WaitFor(regexp.MustCompile(pattern)); err != nil {
			t.Fatal(err)
		}
	}
	healthy := func(with string) {
		cluster.Until(t, "four healthy endpoints", func(context.Context) error {
			out, err := p.run("sh", "-c", `eval "$("$0" profile export etcdctl ./n1)" && "$1" endpoint health --cluster`, p.concord, p.etcdctl)
			if err != nil || strings.Count(out, "is healthy") != 4 || !strings.Contains(out, with) {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
	}
	start(first, "", "init", "--start", "n1", "--name", "n1", "--client-addr", first.ClientAddr, "--peer-addr", first.PeerAddr)
	await(first, "(Started) n1")
	token := secretToken.FindString(p.must(p.concord, "cluster", "invite", "--machines", "3", "--profile", "./n1"))
	for i, m := range c.Others(first) {
		start(m, "", "join", token, "--dir", m.Name, "--name", m.Name, "--client-addr", onHost(i+2, m.ClientAddr), "--peer-addr", m.PeerAddr)
		await(m, "(joined) concord")
	}
	healthy("127.0.0.4")

	if err := last.Terminate(); err != nil {
		t.Fatal(err)
	}
	start(last, "CONCORD_CLIENT_ADDR="+onHost(5, loopback.For(t)), "join", token, "--dir", "n4")
	healthy("127.0.0.5")
}
