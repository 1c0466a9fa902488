package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// background starts a command that runs until the end of the test.
func (s *site) background(args ...string) *cluster.Process {
	process, err := cluster.Start(s.command(context.Background(), args...), filepath.Join(s.dir, "programs.log"))
	s.check(err)
	s.Cleanup(process.Kill)
	return process
}

// runInstance runs an instance of the service web, and waits for its registration.
func (s *site) runInstance(id string) *cluster.Process {
	server := httptest.NewServer(http.NotFoundHandler())
	s.Cleanup(server.Close)
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	process := s.background("service", "run", "web", "--id", id, "--address", host, "--port", port, "--", "sleep", "600")
	s.until(host+":"+port, "service", "ls", "web")
	return process
}

// repeat calls f once per second until the end of the test.
func (s *site) repeat(f func()) {
	var group sync.WaitGroup
	s.Cleanup(group.Wait)
	group.Go(func() {
		for tick := time.Tick(time.Second); s.Context().Err() == nil; <-tick {
			f()
		}
	})
}

// call sends a request on a new connection, and returns the body, or "" without a response. The
// headers are pairs of name and value.
func (m *siteMachine) call(token, method, path, body string, headers ...string) string {
	request, _ := http.NewRequestWithContext(m.Context(), method, "https://"+m.clients+path, strings.NewReader(body))
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: 20 * time.Second}).Do(request)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

func (s *site) diagnose(flags ...string) (d kv.Diagnosis) {
	out, _ := s.command(s.Context(), append([]string{"doctor", "-o", "json"}, flags...)...).Output() // the exit code can be 1
	s.check(json.Unmarshal(out, &d))
	return d
}

// ofBusyMachine lists what the doctor rightly finds if other tests use up the CPU or the disk.
var ofBusyMachine = []string{kinds.Pause, kinds.CPU, kinds.DiskLatency, kinds.SlowLink, kinds.SlowRequests}

// TestHealthyClusterLooksHealthy runs what the guides recommend.
func TestHealthyClusterLooksHealthy(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	machines := []*siteMachine{s.machine("n1"), s.machine("n2"), s.machine("n3")}
	n1 := machines[0]
	commands := map[*siteMachine][]string{}
	start := func(m *siteMachine, args []string) *siteMachine {
		commands[m] = append([]string{"CONCORD_GOSSIP_ADDR=" + loopback.For(t)}, args...) // a restart keeps the port
		return m.start(commands[m])
	}
	start(n1, n1.initArgs()).await("Started n1")
	invitation := n1.root(0, "", "cluster", "invite", "--machines", "2")
	start(machines[1], machines[1].joinArgs(invitation)).await("n2 joined")
	start(machines[2], machines[2].joinArgs(invitation)).await("3 of 3 voters")
	s.run(0, "", n1.root(0, "", "token", "create", "--name", "alice", "--role", "root", "--login"), "login")
	began := time.Now()
	web := s.run(0, "", "", "token", "create", "--name", "web", "--prefix", "app/", "--prefix", "mails/", "--allow", "readwrite")

	deploy := func(mode string) {
		s.run(0, "", "mode: "+mode, "apply", "-f", "-", "--format", "yaml", "--prefix", "app/config/", "--yes")
	}
	deploy("old")
	s.background("run", "--prefix", "app/config/", "--report", "web", "--", "sleep", "600")
	instance := s.runInstance("old")
	for range 2 {
		s.background("queue", "work", "mails", "--", "sh", "-c", "sleep 0.3; echo >>done")
		s.background("lock", "scheduler", "--", "sleep", "600")
		s.background("elect", "primary", "--", "sleep", "600")
	}
	s.repeat(func() { _ = s.command(s.Context(), "lock", "cron", "--once-per", "1h", "--quiet", "--", "true").Run() })
	s.repeat(func() { n1.call(web, "POST", "/v1/queues/mails", `{"data":"x"}`) })
	for _, m := range machines {
		s.repeat(func() { m.sendNormalErrors(web) })
		s.repeat(m.checkLikeABalancer)
		s.repeat(m.loginPages(30)) // ConcordAuthDenied counts them, so a slow run must not open more
	}
	work := func(jobs int) {
		count := func() int {
			done, _ := os.ReadFile(filepath.Join(s.dir, "done")) // missing before the first job
			return len(done)
		}
		want := count() + jobs
		poll.Until(t, "finished jobs", func() bool { return count() >= want })
	}
	work(10)
	deploy("new")
	s.runInstance("new")
	_ = instance.Terminate() // the signal ends its program
	work(10)
	wantOnly := func(allowed ...string) {
		t.Helper()
		for _, f := range s.diagnose("--since", time.Since(began).Round(time.Second).String()).Findings {
			if f.Severity != kv.SeverityInfo && !slices.Contains(allowed, f.Kind) {
				t.Errorf("%s: %v", f.Kind, f)
			}
		}
	}
	wantOnly(append(ofBusyMachine, kinds.Voters)...) // the voters were missing before the joins
	s.wantNoAlarm(machines)                          // a restart resets the counters

	for _, m := range machines {
		s.check(m.process.Terminate())
		m.wantRestartExpected()
		m.start(commands[m])
		s.until("3 of 3 voters, survives 1", "cluster", "status")
		work(3)
	}
	work(10)
	wantOnly(append(ofBusyMachine, kinds.Voters, kinds.MemberDown, kinds.MemberFault, kinds.NoReport)...)
	s.wantNoAlarm(machines)
}

// wantRestartExpected checks the finding about a member that was just stopped.
func (m *siteMachine) wantRestartExpected() {
	var f kv.Finding
	poll.Until(m.T, "a finding about the stop", func() bool {
		all := m.diagnose().Findings
		i := slices.IndexFunc(all, func(f kv.Finding) bool { return f.Kind == kinds.MemberDown && f.Member == m.name })
		if i >= 0 {
			f = all[i]
		}
		return i >= 0
	})
	if f.Severity != kv.SeverityInfo || !strings.HasSuffix(f.Evidence, "stopped cleanly") {
		m.Errorf("after the stop of %s: %s: %v", m.name, f.Severity, f)
	}
}

// wantNoAlarm waits until the doctor finds no problem, and then checks the metrics of the alerts.
func (s *site) wantNoAlarm(machines []*siteMachine) {
	cluster.Until(s.T, "no problem", func(ctx context.Context) error {
		out, err := s.command(ctx, "doctor").CombinedOutput()
		if err != nil || !regexp.MustCompile(`^(not shown: .*\n)?no problem found: 3 of 3 voters.*\n$`).Match(out) {
			time.Sleep(time.Second)
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	token := s.run(0, "", "", "token", "create", "--role", "concord:telemetry")
	for _, m := range machines {
		m.checkAlerts(m.call(token, "GET", "/metrics", ""))
	}
}

// sendNormalErrors sends requests that fail although the program is correct.
func (m *siteMachine) sendNormalErrors(token string) {
	m.call(token, "GET", "/v1/keys/app/maintenance", "")
	m.call(token, "PUT", "/v1/keys/app/first", "1", "If-None-Match", "*")
	m.call(token, "PUT", "/v1/leases/7", "") // a session that has ended
}

// loginPages returns a function that opens the console's login page in each of its first n calls.
func (m *siteMachine) loginPages(n int) func() {
	return func() {
		if n > 0 {
			n--
			m.call("", "GET", "/v1/auth/self", "")
		}
	}
}

// checkLikeABalancer sends the checks of HAProxy: HTTP, TCP and ssl-hello-chk.
func (m *siteMachine) checkLikeABalancer() {
	m.call("", "GET", "/readyz", "")
	hello := "\x16\x03\x00\x00\x2d\x01\x00\x00\x29\x03\x00" + strings.Repeat("r", 32) + "\x00\x00\x02\x00\x2f\x01\x00"
	for _, data := range []string{"", hello} {
		if conn, err := net.Dial("tcp", m.clients); err == nil {
			_, _ = conn.Write([]byte(data))
			_ = conn.Close()
		}
	}
}
