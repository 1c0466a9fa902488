package foreign

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/compat/authority"
	"github.com/concord-kv/concord/test/compat/processes"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// TestNpm installs the npm client etcd3 in the version of the lockfile, into a
// directory of the test.
func TestNpm(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "npm")
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("..", "npm"))); err != nil {
		t.Fatal(err)
	}
	run(t, dir, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
	onAll(t, func(t *testing.T, c *store) {
		c.check(dir, "node", "--test", "--test-force-exit", "--test-reporter=spec", "etcd3.test.mjs")
	})
}

// TestPython tests the Python clients of Debian's packages with Debian's Python.
func TestPython(t *testing.T) {
	const python = "/usr/bin/python3"
	dir := filepath.Join("..", "python")
	t.Setenv("PYTHONDONTWRITEBYTECODE", "1")
	t.Setenv("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python") // the generated messages of python3-etcd3 are too old for the C implementation of protobuf
	run(t, dir, python, "-c", "import etcd3, etcd3gw")
	onAll(t, func(t *testing.T, c *store) {
		for _, script := range []string{"test_etcd3.py", "test_etcd3gw.py"} {
			c.check(dir, python, "-W", "ignore", script)
		}
	})
}

// TestCoreDNS tests CoreDNS's etcd plugin, which is in a separate module.
func TestCoreDNS(t *testing.T) {
	onAll(t, func(t *testing.T, c *store) {
		c.check(filepath.Join("..", "coredns"), "go", "test", "-count=1", "-v", "-timeout=5m", ".")
	})
}

// TestPatroni tests Debian's Patroni and PostgreSQL.
func TestPatroni(t *testing.T) {
	t.Setenv("PYTHONDONTWRITEBYTECODE", "1")
	onAll(t, func(t *testing.T, c *store) {
		c.check(filepath.Join("..", "patroni"), "/usr/bin/python3", "test_patroni.py")
	})
}

// TestKubeAPI tests kube-apiserver, which a separate module builds. It also uses
// servers that require client certificates.
func TestKubeAPI(t *testing.T) {
	dir := filepath.Join("..", "kubeapi")
	program := cluster.BuildFor(t, "kube-apiserver", dir, "k8s.io/kubernetes/cmd/kube-apiserver",
		"-ldflags=-X k8s.io/component-base/version.gitVersion=v1.37.3")
	check := func(t *testing.T, c *store) {
		var addresses []string
		for range 3 {
			addresses = append(addresses, loopback.For(t))
		}
		c.env = append(c.env, "KUBE_APISERVER="+program, "ADDRESSES="+strings.Join(addresses, ","))
		if k := c.Authority(); k != nil {
			c.env = append(c.env, "CA="+k.Path(authority.CA), "CERT="+k.Path("client"), "KEY="+k.Key("client"))
		}
		c.check(dir, "go", "test", "-count=1", "-v", "-timeout=9m", ".")
	}
	onAll(t, check)
	onAllTLS(t, check)
}

// run runs a command and logs its output.
func run(t *testing.T, dir string, command ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	t.Logf("%s\n%s", strings.Join(command, " "), out)
	if err != nil {
		t.Fatal(err)
	}
}

// check runs a command with the environment variables that describe the cluster.
func (c *store) check(dir string, command ...string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir, cmd.WaitDelay = dir, patience
	cmd.Env = append(append(os.Environ(), c.env...), "ENDPOINTS="+strings.Join(c.Endpoints(), ","), "SERVER="+c.Server, "CONTROL="+c.control())
	out, err := cmd.CombinedOutput()
	c.t.Logf("%s\n%s", strings.Join(command, " "), out)
	if err != nil {
		c.t.Fatal(err)
	}
}

// onAll runs a check with etcd, and with one and three members of Concord.
func onAll(t *testing.T, check func(*testing.T, *store)) { on(t, check, processes.Plain) }

// onAllTLS is like onAll, with TLS and required client certificates.
func onAllTLS(t *testing.T, check func(*testing.T, *store)) {
	t.Run("tls", func(t *testing.T) { on(t, check, processes.TLS) })
}

func on(t *testing.T, check func(*testing.T, *store), security processes.Security) {
	programs, err := processes.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, server string
		members      int
	}{{"etcd", processes.Etcd, 1}, {"one", processes.Concord, 1}, {"three", processes.Concord, 3}} {
		t.Run(c.name, func(t *testing.T) {
			check(t, &store{Cluster: programs.Start(t, processes.Config{Server: c.server, Members: c.members, Security: security}), t: t})
		})
	}
}
