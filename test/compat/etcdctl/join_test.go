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

// TestJoinedClusterHealth connects to the advertised address of each member, and verifies its certificate. The
// members have different addresses, of which the first member knew only its own.
func TestJoinedClusterHealth(t *testing.T) {
	p := &prod{T: t, dir: t.TempDir(), concord: cluster.ConcordFor(t), etcdctl: cluster.BuildFor(t, "etcdctl", ".", cluster.EtcdctlPackage)}
	address := func(host int) string {
		return strings.Replace(loopback.For(t), "127.0.0.1", fmt.Sprint("127.0.0.", host), 1)
	}
	start := func(variable string, args ...string) *cluster.Process {
		cmd := exec.Command(p.concord, args...)
		cmd.Dir = p.dir
		cmd.Env = append(os.Environ(), "CONCORD_NO_MULTICAST=true", "CONCORD_DNS_ADDR=off", "CONCORD_GOSSIP_ADDR=127.0.0.1:0", variable)
		return cluster.StartFor(t, cmd)
	}
	await := func(member *cluster.Process, pattern string) {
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
	await(start("", "init", "--start", "n1", "--name", "n1", "--client-addr", address(1), "--peer-addr", address(1)), "(Started) n1")
	token := secretToken.FindString(p.must(p.concord, "cluster", "invite", "--machines", "3", "--profile", "./n1"))
	var last *cluster.Process
	for i := 2; i <= 4; i++ {
		name := fmt.Sprint("n", i)
		last = start("", "join", token, "--dir", name, "--name", name, "--client-addr", address(i), "--peer-addr", address(1))
		await(last, "(joined) concord")
	}
	healthy("127.0.0.4")

	if err := last.Terminate(); err != nil {
		t.Fatal(err)
	}
	start("CONCORD_CLIENT_ADDR="+address(5), "join", token, "--dir", "n4")
	healthy("127.0.0.5")
}
