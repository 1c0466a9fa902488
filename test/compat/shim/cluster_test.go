package shim

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/compat/authority"
)

// group is a cluster of members with static membership.
type group struct {
	t       *testing.T
	p       programs
	scheme  string
	keys    *authority.Authority // nil without TLS
	members []*member
}

func (c *group) add(name string) *member {
	c.t.Helper()
	m := newMember(c.t, c.p, name, c.scheme, c.scheme)
	if k := c.keys; k != nil {
		m.args = append(k.Flags(), "--peer-cert-allowed-cn", "peer",
			"--cipher-suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA")
	}
	c.members = append(c.members, m)
	return m
}

// initial returns the value of --initial-cluster.
func (c *group) initial() string {
	var list []string
	for _, m := range c.members {
		list = append(list, m.Name+"="+m.peer)
	}
	return strings.Join(list, ",")
}

func (c *group) ctl(members ...*member) ctl {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.client)
	}
	flags := []string{"--endpoints", strings.Join(endpoints, ",")}
	if k := c.keys; k != nil {
		flags = append(flags, "--cacert", k.Path(authority.CA), "--cert", k.Path("client"), "--key", k.Key("client"))
	}
	return ctl{c.t, c.p.etcdctl, flags}
}

// testCluster bootstraps a cluster with three command lines, restarts it and adds
// members. Finally it kills all members and recovers the cluster from one of them.
func testCluster(t *testing.T, p programs, scheme string, keys *authority.Authority) {
	c := &group{t: t, p: p, scheme: scheme, keys: keys}
	a, b, d := c.add("a"), c.add("b"), c.add("d")
	founders := c.initial()
	for i, m := range c.members {
		if i == 2 && keys != nil { // two members are a majority and bootstrap the cluster; the third one starts later
			a.ready()
			b.ready()
		}
		m.start(m.flags("--initial-cluster", founders, "--initial-cluster-token", "tkn", "--initial-cluster-state=new")...)
	}
	for _, m := range c.members {
		m.ready()
	}
	all := c.ctl(a, b, d)
	for _, m := range c.members {
		c.ctl(m).want("OK", "put", "by-"+m.Name, "x")
	}
	all.want("3", "get", "by-", "--prefix", "--count-only", "-w", "fields")
	list := all.run("member", "list")
	for _, m := range c.members {
		if !strings.Contains(list, ", started, "+m.Name+", "+m.peer+", "+m.client+", false") {
			t.Errorf("member list does not contain %s:\n%s", m.Name, list)
		}
	}
	if keys != nil {
		c.testRejectedClients(a)
		c.replaceCertificate(a)
	}
	// Restart with the same command lines, although the list of members has changed.
	a.stop()
	all.want("OK", "put", "while-a-is-away", "x")
	a.start(a.flags("--initial-cluster", founders, "--initial-cluster-token", "tkn", "--initial-cluster-state=new")...)
	a.ready()
	b.Kill()
	b.start(b.flags("--initial-cluster", "nonsense")...)
	b.ready()
	c.ctl(a).want("x", "get", "while-a-is-away")
	c.grow(a, b)
	c.testForceNewCluster(a)
}

// testUnixPeers starts a cluster whose members connect over Unix sockets.
func testUnixPeers(t *testing.T, p programs) {
	c := &group{t: t, p: p, scheme: "http"}
	for _, name := range []string{"a", "b", "d"} {
		c.add(name).peer = "unix://" + filepath.Join(t.TempDir(), "s")
	}
	for _, m := range c.members {
		m.start(m.flags("--initial-cluster", c.initial())...)
	}
	for _, m := range c.members {
		m.ready()
		c.ctl(m).want("OK", "put", "by-"+m.Name, "x")
	}
	if list := c.ctl(c.members[0]).run("member", "list"); !strings.Contains(list, c.members[1].peer) {
		t.Errorf("member list does not contain %s:\n%s", c.members[1].peer, list)
	}
}

// testRejectedClients checks that clients without a certificate, or without TLS, are
// rejected.
func (c *group) testRejectedClients(m *member) {
	c.t.Helper()
	quick := []string{"--command-timeout=3s", "--endpoints"}
	for name, flags := range map[string][]string{
		"no certificate": append(quick, m.client, "--cacert", c.keys.Path(authority.CA)),
		"no TLS":         append(quick, strings.Replace(m.client, "https", "http", 1)),
	} {
		if out, err := (ctl{c.t, c.p.etcdctl, flags}).try("get", "a"); err == nil {
			c.t.Errorf("%s: the request was not rejected: %s", name, out)
		}
	}
}

// replaceCertificate checks that a member uses a replaced certificate without a
// restart.
func (c *group) replaceCertificate(m *member) {
	c.t.Helper()
	before, err := os.ReadFile(c.keys.Path("server"))
	if err != nil {
		c.t.Fatal(err)
	}
	c.keys.Issue("server")
	if after, err := os.ReadFile(c.keys.Path("server")); err != nil || string(after) == string(before) {
		c.t.Fatal("the member still uses the old certificate", err)
	}
	c.ctl(m).want("OK", "put", "new-certificate", "x")
	if !strings.Contains(m.Output(), "certificates reloaded") {
		c.t.Error("the log does not report the reloaded certificate")
	}
}

var added = regexp.MustCompile(`Member +([0-9a-f]+) added`)

// grow adds a voter, and a learner that is then promoted, with the settings that
// etcdctl prints.
func (c *group) grow(through *member, others ...*member) {
	c.t.Helper()
	all := c.ctl(append(others, through)...)
	uninvited := c.add("uninvited")
	uninvited.fails("no member was added", uninvited.flags("--initial-cluster", c.initial(), "--initial-cluster-state=existing")...)
	c.members = c.members[:len(c.members)-1]
	for _, name := range []string{"voter", "learner"} {
		m := c.add(name)
		args := []string{"member", "add", name, "--peer-urls=" + m.peer}
		if name == "learner" {
			args = append(args, "--learner")
		}
		id := added.FindStringSubmatch(all.run(args...))
		if id == nil {
			c.t.Fatal("etcdctl did not print a member ID")
		}
		all.want(id[1]+", unstarted, ", "member", "list")
		flags := m.flags("--initial-cluster", c.initial(), "--initial-cluster-state", "existing", "--initial-cluster-token", "tkn")
		m.start(flags...)
		m.ready()
		all.repeat(id[1]+", started, "+name, "member", "list")
		if name == "learner" {
			c.ctl(m).want(`"isLearner":true`, "endpoint", "status", "-w", "json")
			all.repeat("promoted", "member", "promote", id[1])
		}
		c.ctl(m).repeat("x", "get", "by-a")
		m.stop()
		m.start(flags...)
		m.ready()
		c.ctl(m).want("OK", "put", "by-"+name, "x")
		// The member has lost its data and cannot start with its old identity.
		m.stop()
		if err := os.Rename(m.DataDir, m.DataDir+".lost"); err != nil {
			c.t.Fatal(err)
		}
		m.fails("has already been bootstrapped", flags...)
		if err := os.RemoveAll(m.DataDir); err != nil {
			c.t.Fatal(err)
		}
		if err := os.Rename(m.DataDir+".lost", m.DataDir); err != nil {
			c.t.Fatal(err)
		}
		m.start(flags...)
		m.ready()
	}
	all.want("x", "get", "by-learner")
}

// testForceNewCluster kills all members and recovers the cluster from one of them.
func (c *group) testForceNewCluster(m *member) {
	c.t.Helper()
	one := c.ctl(m)
	one.want("OK", "put", "last", "x")
	for _, m := range c.members {
		m.Kill()
	}
	m.start(m.flags("--force-new-cluster")...)
	m.ready()
	one.want("x", "get", "last")
	if list := one.run("member", "list"); strings.Count(list, "\n") != 1 || !strings.Contains(list, m.Name) {
		c.t.Errorf("members:\n%s", list)
	}
	one.want("OK", "put", "afterwards", "x")
	m.stop()
	m.start(m.flags()...)
	m.ready()
	one.want("x", "get", "afterwards")
	// The cluster accepts new members again.
	next := c.add("next")
	one.run("member", "add", "next", "--peer-urls="+next.peer)
	next.start(next.flags("--initial-cluster", fmt.Sprintf("%s=%s,%s=%s", m.Name, m.peer, next.Name, next.peer), "--initial-cluster-state=existing")...)
	next.ready()
	c.ctl(next).want("x", "get", "afterwards")
	next.stop()
	m.stop()
}
