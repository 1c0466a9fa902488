//go:build unix

package failures

import (
	"context"
	"crypto/rand"
	"flag"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

var (
	etcdProgram    = flag.String("etcd", "", "path of etcd; default: build it")
	concordProgram = flag.String("concord", "", "path of concord; default: build it")
)

const (
	// lasting is the time after which each server has given up its leader.
	lasting = 9 * time.Second
	// brief is an outage that a call outlives.
	brief = 3 * time.Second
	// etcdTimeout is how long etcd waits for its cluster by default.
	etcdTimeout = 7 * time.Second
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// programs contains the paths of the servers.
type programs struct{ etcd, concord string }

func buildPrograms(t *testing.T) programs {
	p := programs{etcd: *etcdProgram, concord: *concordProgram}
	if p.etcd == "" {
		p.etcd = cluster.EtcdFor(t)
	}
	if p.concord == "" {
		p.concord = cluster.ConcordFor(t)
	}
	return p
}

// newCluster configures three members. network can be nil.
func (p programs) newCluster(t *testing.T, server string, network *cluster.Network) *cluster.Cluster {
	secret := filepath.Join(t.TempDir(), "secret")
	check(t, os.WriteFile(secret, []byte(rand.Text()+rand.Text()), 0o600))
	flags := []string{"--insecure", "--secret-file", secret}
	c := cluster.NewFor(t, cluster.Config{Program: p.concord, Size: 3, Network: network, Flags: flags})
	for _, m := range c.Members {
		switch server {
		case "etcd":
			m.Program = p.etcd
			m.Args = c.EtcdArgs(m, "http", "http")
		case "concord etcd":
			m.Args = append([]string{"etcd"}, c.EtcdArgs(m, "http", "http")...)
		}
	}
	return c
}

// world is a cluster of three members. The clients use one follower.
type world struct {
	*cluster.Cluster
	t    *testing.T
	used *cluster.Member
}

func (p programs) start(t *testing.T, server string) *world {
	w := &world{Cluster: p.newCluster(t, server, nil), t: t}
	check(t, w.Start(t.Context()))
	leader, err := w.Leader(t.Context())
	check(t, err)
	w.used = w.Others(leader)[0]
	w.post("lease/grant", `{"ID":1,"TTL":600}`)
	return w
}

func (w *world) post(path, body string) {
	if got := (call{path: path, body: body}).overGateway(w.t.Context(), w.used.ClientAddr, false); got != "OK" {
		w.t.Fatalf("%s: %s", path, got)
	}
}

// cut pauses the other members. For the used member, this equals a partition.
func (w *world) cut() { w.pause(w.Others(w.used)...) }

func (w *world) reconnect() {
	for _, m := range w.Others(w.used) {
		check(w.t, m.Resume())
	}
}

// pause returns when the members can no longer receive a call.
func (w *world) pause(members ...*cluster.Member) {
	for _, m := range members {
		check(w.t, m.Pause())
	}
	for _, m := range members {
		cluster.Until(w.t, "the pause", func(context.Context) error { return m.CheckPaused() })
	}
}

// restartAlone returns when the used member has opened its port. The others stay down.
func (w *world) restartAlone() {
	w.Kill()
	check(w.t, w.used.Start())
	cluster.Until(w.t, "an open port", func(context.Context) error {
		c, err := net.Dial("tcp", w.used.ClientAddr)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

func (w *world) send() outcomes { return sendAll(w.t, w.used.ClientAddr, func() {}) }

// sendBefore sends the calls a brief time before an event.
func (w *world) sendBefore(event func()) outcomes {
	return sendAll(w.t, w.used.ClientAddr, func() {
		time.Sleep(brief)
		event()
	})
}

var failures = map[string]func(*world) outcomes{
	"just cut off": func(w *world) outcomes {
		w.cut()
		return w.send()
	},
	"cut off": func(w *world) outcomes {
		w.cut()
		time.Sleep(lasting)
		return w.send()
	},
	"reconnected": func(w *world) outcomes {
		w.cut()
		time.Sleep(lasting)
		return w.sendBefore(w.reconnect)
	},
	"starting": func(w *world) outcomes {
		w.restartAlone()
		return w.send()
	},
	"started alone": func(w *world) outcomes {
		w.restartAlone()
		time.Sleep(lasting)
		return w.send()
	},
	"stopping": func(w *world) outcomes {
		w.cut() // so that calls are open at the stop
		time.Sleep(lasting)
		return w.sendBefore(func() { check(w.t, w.used.Cmd.Process.Signal(syscall.SIGTERM)) })
	},
	"paused": func(w *world) outcomes {
		w.pause(w.used)
		return w.sendBefore(func() { check(w.t, w.used.Resume()) })
	},
	"full": func(w *world) outcomes {
		w.post("maintenance/alarm", `{"action":"ACTIVATE","alarm":"NOSPACE","memberID":1}`)
		return w.send()
	},
}

// difference is an accepted outcome of Concord that etcd does not have. The fields are regular
// expressions, which must match at the start. An empty field matches everything.
type difference struct{ failure, call, concord, etcd string }

// The parts of differences.
const (
	plain     = `\S+ \w+$`
	strict    = `.* require-leader`
	timedOut  = `waits: .*request timed out`
	anyExpiry = `waits: .*(request timed out|context deadline exceeded|no leader)`
)

var differences = []difference{
	// These calls are linearizable reads, and Lock and Election retain the code Unavailable.
	{failure: "cut off", call: `(leases|unlock|elected) \w+$`, concord: timedOut},
	{failure: "reconnected", call: `leases \w+$`, concord: "waits: OK"},
	// In both servers, the outcome depends on when the member notices the loss.
	{failure: "just cut off", call: `watch \w+$`, concord: timedOut},
	{failure: "just cut off", call: plain, concord: anyExpiry, etcd: anyExpiry},
	{failure: "just cut off", call: `leases \w+$`, concord: timedOut},
	{failure: "just cut off", call: strict, concord: ".*(no leader|request timed out)|at once: OK"},
	// etcd fails the reads that wait when it finds its leader.
	{failure: "reconnected|paused", concord: "waits: (OK|.*not enabled|.*election: no leader)", etcd: ".*leader changed"},
	// The leader has closed its connections to the paused member.
	{failure: "paused", call: strict, concord: "waits: .*etcdserver: no leader"},
	// etcd accepts no connection until it has found a leader.
	{failure: "starting", call: `\S+ grpc|` + strict, concord: "at once: (Unavailable|503 .*code:14) .*does not serve requests yet"},
	{failure: "starting", call: `\S+ gateway$`, concord: "waits: 503 .*code:14 .*does not serve requests yet"},
	{failure: "started alone", call: plain, concord: anyExpiry},
	{failure: "started alone", call: `(local-range|local-members|status|watch) \w+$`, concord: "at once: OK"},
	{failure: "started alone", call: strict, concord: "at once: .*no leader"},
	// etcd lets the waiting calls time out.
	{failure: "stopping", call: plain, concord: "waits: .*server stopped"},
	{failure: "stopping", call: "renew gateway$", concord: "waits: connection lost"},
}

func isAccepted(failure, call string, got, want outcome) bool {
	matches := func(pattern, text string) bool { return regexp.MustCompile("^(" + pattern + ")").MatchString(text) }
	return slices.ContainsFunc(differences, func(d difference) bool {
		return matches(d.failure, failure) && matches(d.call, call) && matches(d.concord, got.String()) && matches(d.etcd, want.String())
	})
}

func TestFailures(t *testing.T) {
	p := buildPrograms(t)
	for failure, inject := range failures {
		t.Run(failure, func(t *testing.T) {
			t.Parallel()
			run := func(server string) outcomes {
				w := p.start(t, server)
				defer w.Close()
				return inject(w)
			}
			want := run("etcd")
			for _, server := range []string{"concord etcd", "concord serve"} {
				compare(t, failure, server, run(server), want)
			}
		})
	}
}

func compare(t *testing.T, failure, server string, concord, etcd outcomes) {
	for _, call := range slices.Sorted(maps.Keys(etcd)) {
		got, want := concord[call], etcd[call]
		if got.String() != want.String() && !isAccepted(failure, call, got, want) {
			t.Errorf("%s, %s, %s: got %q, want %q", failure, server, call, got, want)
		}
		if limit := max(want.took, etcdTimeout) + atOnce; got.took > limit {
			t.Errorf("%s, %s, %s: took %v, want at most %v", failure, server, call, got.took, limit)
		}
	}
}
