package main

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
)

// ways start a member, and return the flags with which a command reaches it.
var ways = map[string]func(*siteMachine) []string{
	"dev": func(m *siteMachine) []string {
		_, port, _ := net.SplitHostPort(m.clients)
		return m.start([]string{"dev", "--nodes", "1", "--port", port, "--data-dir", m.home}).endpoint()
	},
	"serve": func(m *siteMachine) []string {
		return m.start([]string{"CONCORD_GOSSIP_ADDR=", "CONCORD_NO_MULTICAST=", "serve", "--name", m.name,
			"--data-dir", m.home, "--client-addr", m.clients}).endpoint()
	},
	"etcd": func(m *siteMachine) []string {
		clients, peers := "http://"+m.clients, "http://"+m.peers
		return m.start([]string{
			"etcd", "--name", m.name, "--data-dir", m.home, "--listen-client-urls", clients, "--advertise-client-urls", clients,
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
		}).endpoint()
	},
	"init": func(m *siteMachine) []string {
		m.start(m.initArgs()).await("Started")
		return []string{"--profile", m.home}
	},
	"embedded": func(m *siteMachine) []string {
		n := m.embed(concord.Schemas(schema.Compile))
		return m.serve(n, n)
	},
	"wrapped": func(m *siteMachine) []string {
		w := struct{ *concord.Node }{m.embed(concord.Schemas(schema.Compile))}
		return m.serve(w, w)
	},
}

func (m *siteMachine) endpoint() []string { return []string{"--endpoints", m.clients} }

func (m *siteMachine) embed(opts ...concord.Option) *concord.Node {
	n, err := concord.Open(m.Context(), m.home, append(opts, concord.Name(m.name), concord.ClientAddrs(m.clients))...)
	m.check(err)
	m.Cleanup(func() { m.check(n.Close()) })
	m.check(n.Ready(m.Context()))
	return n
}

func (m *siteMachine) serve(store kv.Store, cluster kv.Cluster) []string {
	s, err := server.New(store, cluster, server.Config{Addrs: []string{m.clients}})
	m.check(err)
	ended := make(chan error)
	go func() { ended <- s.Run(m.Context()) }()
	m.Cleanup(func() { m.check(<-ended) })
	return m.endpoint()
}

// features run in this order. The section "Functions by way of starting" of
// docs/reference/embedding.md has the refusals.
var features = []struct {
	command, output   string
	code              int
	refusedBy, reason string
}{
	{command: "cluster level --raise --yes", output: "level"},
	{command: "cluster history --enable"},
	{command: "put k old", output: "OK"},
	{command: "put k new -m mistake", output: "OK"},
	{command: "history k", output: "mistake"},
	{command: "blame k", output: "mistake"},
	{command: "undo 3 --yes"},
	{command: "get k", output: "^old"},
	{command: "watch k --rev 3 --limit 1", output: "new"},
	{command: "lease grant 1m", output: "[0-9a-f]{8}"},
	{command: "lock l -- echo held", output: "held"},
	{command: "queue add q job"},
	{command: "service register web --address 127.0.0.1 --port 80"},
	{command: "service ls", output: "web"},
	{command: "quota set q/ --max-keys 1"},
	{command: "put q/more 1", code: 5, output: "quota"},
	{command: "quota rm q/"},
	{command: "schema set app/ -f schema.json", output: "^OK\n$"},
	{command: "put app/port text", code: 2, output: "schema"},
	{command: "apply -f values.json --prefix app/", output: "app/port"},
	{command: "run --prefix app/ -- env", output: "PORT=80"},
	{command: "audit --admin", output: "quota"},
	{command: "cluster leases --protect", output: "creator"},
	{command: "cluster secret-keys --prefix k"},
	{command: "history k", output: "value hidden"},
	{command: "auth offboard nobody", code: 3, output: "no credential"},
	{command: "cluster reads", output: "10m|retain|history"},
	{command: "cluster autopilot --dead-after 7m", output: "7m", refusedBy: "etcd", reason: "no autopilot"},
	{command: "cluster demote n1", code: 4, output: "only voter", refusedBy: "etcd", reason: "as in etcd"},
	{command: "top --callers --once", output: "CALLER"},
	{command: "backup create file.backup", output: "file.backup"},
	{command: "backup schedule DIR/backups", output: "passed", refusedBy: "dev etcd embedded wrapped", reason: "no scheduled backups"},
	{command: "cluster invite", output: "join", refusedBy: "dev serve etcd embedded wrapped", reason: "tls-authority"},
	{command: "cluster rotate-keys --now", refusedBy: "dev serve etcd embedded wrapped", reason: "does not manage keys|tls-authority"},
}

func TestFeaturesOfEachWayToStart(t *testing.T) {
	t.Parallel()
	for way, start := range ways {
		t.Run(way, func(t *testing.T) {
			if way != "etcd" && way != "init" {
				need.Long(t)
			}
			m := newFeatureSite(t).machine("n1")
			at := start(m)
			m.until("1 of 1 voter", append([]string{"cluster", "status"}, at...)...)
			for _, f := range features {
				own, program, _ := strings.Cut(f.command, " -- ")
				args := strings.Fields(own)
				args[len(args)-1] = strings.Replace(args[len(args)-1], "DIR", m.dir, 1)
				cmd := m.command(t.Context(), slices.Concat(args, at, []string{"--"}, strings.Fields(program))...)
				out, err := cmd.CombinedOutput()
				ok := cmd.ProcessState.ExitCode() == f.code
				if slices.Contains(strings.Fields(f.refusedBy), way) {
					ok, f.output = err != nil, f.reason
				}
				if !ok || !regexp.MustCompile(f.output).Match(out) {
					t.Errorf("%s: %v, want %+v:\n%s", f.command, err, f, out)
				}
			}
			checkTokenLimits(m, way, at)
		})
	}
}

func newFeatureSite(t *testing.T) *site {
	s := newSite(t)
	s.check(os.Mkdir(filepath.Join(s.dir, "backups"), 0o700))
	s.check(os.WriteFile(filepath.Join(s.dir, "schema.json"), []byte(`{"properties":{"port":{"type":"integer"}}}`), 0o600))
	s.check(os.WriteFile(filepath.Join(s.dir, "values.json"), []byte(`{"port":80}`), 0o600))
	return s
}

// checkTokenLimits uses the limit of watches. As for the rate, the server enforces it, and not the
// state machine.
func checkTokenLimits(m *siteMachine, way string, at []string) {
	args := func(command string) []string { return append(strings.Fields(command), at...) }
	token := m.run(0, "", "", args("token create --name web --prefix k --allow read")...)
	m.saveSecret("web.token", token)
	m.run(0, "", "", args("token set web --watches 1")...)
	if way != "init" {
		m.run(0, "", "", args("token create --name admin --role root")...)
		m.run(0, "", "", args("auth enable")...)
	}
	watch := args("watch k --rev 2 --token-file web.token")
	m.machine("first").start(watch).await("old")
	m.machine("second").start(watch).await("watches")
}

// A member of 'concord serve' names the embedded voter that cannot apply a change.
func TestChangesThatAnEmbeddedVoterCannotApply(t *testing.T) {
	need.Long(t)
	s := newFeatureSite(t)
	voter, learner, secret := s.machine("app"), s.machine("n2"), concord.NewSecret()
	s.saveSecret("secret", secret)
	voter.embed(concord.Secret(secret), concord.EnableHistory(),
		concord.Cluster("c", concord.Size(1), concord.NoMulticast(), concord.Listen(voter.peers), concord.Gossip("127.0.0.1:0")))
	learner.start(learner.flags("serve", "--cluster", "c", "--secret-file", "secret", "--join", voter.peers, "--data-dir", learner.home))
	args := func(words ...string) []string { return append(words, learner.endpoint()...) }
	s.until("no validator.*: app\n", args("schema", "set", "app/", "-f", "schema.json")...)
	s.until("all voters create none", args("backup", "schedule", filepath.Join(s.dir, "backups"))...)
}
