package registry_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually waits until the result of get starts with want.
func eventually(t *testing.T, want string, get func() string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; <-time.After(5 * time.Millisecond) {
		got := get()
		if strings.HasPrefix(got, want) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("got %q for one minute, want %q", got, want)
		}
	}
}

// states returns a function that returns the states of the instances of the service web, with their
// reasons.
func states(t *testing.T, s kv.Store) func() string {
	return func() string {
		web, err := service.Lookup(t.Context(), s, "web", kv.Eventual)
		must(t, err)
		var out []string
		for _, in := range web.Instances {
			_, reason, _ := strings.Cut(in.Reason, ": ") // without the member
			out = append(out, strings.TrimSpace(string(in.State)+" "+reason))
		}
		return "[" + strings.Join(out, ", ") + "]"
	}
}

// keys returns a function that returns the number of keys with a prefix.
func keys(t *testing.T, s kv.Store, prefix string) func() string {
	return func() string {
		res, err := s.Range(t.Context(), kv.Range{Key: []byte(prefix), End: kv.Prefix([]byte(prefix)), CountOnly: true, Level: kv.Eventual})
		must(t, err)
		return fmt.Sprint(res.Count, " keys")
	}
}

// endpoint is an HTTP server whose status a test can change.
type endpoint struct {
	status, requests atomic.Int64
	instance         service.Instance
}

func startEndpoint(t *testing.T) *endpoint {
	e := new(endpoint)
	e.status.Store(http.StatusOK)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		e.requests.Add(1)
		w.WriteHeader(int(e.status.Load()))
	}))
	t.Cleanup(server.Close)
	e.instance = service.Instance{
		Service: "web", ID: "a", Address: "127.0.0.1", Port: server.Listener.Addr().(*net.TCPAddr).Port,
		Check: &service.Check{URL: "/", Interval: 100 * time.Millisecond, Timeout: 30 * time.Second},
	}
	return e
}

func put(t *testing.T, s kv.Store, in service.Instance, ttl time.Duration) {
	t.Helper()
	_, err := service.Put(t.Context(), s, in, ttl)
	must(t, err)
}

func TestHealthCheck(t *testing.T) {
	t.Parallel()
	e, c := startEndpoint(t), concordtest.Start(t, 3)
	leader := c.Leader()
	s := c.Node((leader + 1) % 3)
	e.instance.Check.UpAfter = 5
	put(t, s, e.instance, 0)
	if got := states(t, s)(); got != "[unknown]" {
		t.Errorf("got %s for a new instance, want [unknown]", got)
	}
	eventually(t, "3 keys", keys(t, s, servicekey.Votes))
	eventually(t, "[up]", states(t, s))

	revision, requests := s.Status().Revision, e.requests.Load()
	put(t, s, e.instance, 0)
	eventually(t, "true", func() string { return fmt.Sprint(e.requests.Load() > requests+9) })
	if got := s.Status().Revision; got != revision {
		t.Errorf("got the revision %d after tests with an equal result, want %d", got, revision)
	}

	c.Kill(leader)
	e.status.Store(http.StatusServiceUnavailable)
	eventually(t, "[down HTTP status 503]", states(t, s))
	e.status.Store(http.StatusOK)
	eventually(t, "[up]", states(t, s))

	must(t, service.Deregister(t.Context(), s, "web", "a"))
	eventually(t, "0 keys", keys(t, s, servicekey.Checks))
	eventually(t, "0 keys", keys(t, s, servicekey.Votes))
}

// TestStandbyRunsNoChecks also checks the mark from which members of all versions compute who runs
// a check.
func TestStandbyRunsNoChecks(t *testing.T) {
	t.Parallel()
	opts := []concord.Option{concord.Zone("main")}
	e, c := startEndpoint(t), concordtest.Start(t, 1, opts...)
	s := c.Node(0)
	put(t, s, e.instance, 0)
	opts[0] = concord.NeverVote() // for the members that start from now on
	standby := c.Add()
	expectMark := func(want string) {
		t.Helper()
		c.WaitReady()
		key := servicekey.Checkers + c.Node(standby).Status().Member.String()
		eventually(t, want, func() string {
			k, err := kv.Get(t.Context(), s, key, kv.Eventual)
			return fmt.Sprint(strings.Contains(string(k.Value), `"no_checks":true`), err)
		})
	}
	expectMark("true <nil>")
	eventually(t, "[up]", states(t, s))
	eventually(t, "1 keys", keys(t, s, servicekey.Votes))

	c.Kill(standby)
	opts[0] = concord.Zone("main")
	c.Restart(standby)
	expectMark("false <nil>")
	eventually(t, "2 keys", keys(t, s, servicekey.Votes))
}

// TestChecksOfOtherClients tests checks that an etcd client writes without validation.
func TestChecksOfOtherClients(t *testing.T) {
	t.Parallel()
	e := startEndpoint(t)
	s := concordtest.Start(t, 1, concord.ExcludeFromHealthChecks(e.instance.HostPort())).Node(0)
	ref := servicekey.Ref{Service: "web", ID: "a"}
	_, err := kv.Put(t.Context(), s, ref.InstanceKey(), e.instance.Value())
	must(t, err)
	for check, want := range map[string]string{
		`{"url":"http://` + e.instance.HostPort() + `","down_after":1}`: "[down " + e.instance.HostPort() + " is a port of a member",
		`{"script":"true"}`: `[down unknown field "script"`,
	} {
		_, err := kv.Put(t.Context(), s, ref.CheckKey(), check)
		must(t, err)
		eventually(t, want, states(t, s))
	}
	if got := e.requests.Load(); got != 0 {
		t.Errorf("the excluded port received %d requests, want 0", got)
	}
	e.instance.Check = nil
	put(t, s, e.instance, time.Hour)
	eventually(t, "[up]", states(t, s))
	eventually(t, "1 keys", keys(t, s, servicekey.Root))
}

func TestRemoveAfter(t *testing.T) {
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1).Node(0)
	e.status.Store(http.StatusNotFound)
	e.instance.Check.RemoveAfter = 100 * time.Millisecond
	put(t, s, e.instance, 0)
	eventually(t, "0 keys", keys(t, s, servicekey.Root))
}

func TestMaintenanceDoesNotCountForRemoval(t *testing.T) {
	need.Long(t)
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1).Node(0)
	e.instance.Check.RemoveAfter = time.Second
	put(t, s, e.instance, 0)
	must(t, service.Disable(t.Context(), s, "web", "a", ""))
	e.status.Store(http.StatusNotFound)
	enough := e.requests.Load() + 16 // three tests until the instance is down, and then more than RemoveAfter
	eventually(t, "true", func() string { return fmt.Sprint(e.requests.Load() >= enough) })
	enabled := time.Now()
	must(t, service.Enable(t.Context(), s, "web", "a"))
	eventually(t, "0 keys", keys(t, s, servicekey.Root))
	if got := time.Since(enabled); got < time.Second/2 {
		t.Errorf("the instance was removed %v after the maintenance, want about one second", got)
	}
}

// resolve returns a function that queries the DNS server of a member, and returns the response code
// and the answers.
func resolve(t *testing.T, n *concord.Node, name string, kind uint16) func() string {
	return func() string {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		response, _, err := (&dns.Client{Net: "tcp", Timeout: time.Minute}).ExchangeContext(ctx, new(dns.Msg).SetQuestion(name, kind), n.DNSAddr())
		must(t, err)
		var answers []string
		for _, record := range response.Answer {
			answers = append(answers, strings.TrimPrefix(record.String(), record.Header().String()))
		}
		slices.Sort(answers)
		return fmt.Sprint(dns.RcodeToString[response.Rcode], answers)
	}
}

func TestDNS(t *testing.T) {
	t.Parallel()
	c := concordtest.Start(t, 3, concord.DNS(concord.DNSConfig{Addr: "127.0.0.1:0"}), concord.ClientAddrs("10.1.1.1:2379"))
	s := c.Node(0)
	eventually(t, "NXDOMAIN[]", resolve(t, s, "web.service.concord.", dns.TypeA))
	put(t, s, service.Instance{Service: "web", ID: "a", Address: "10.0.0.1", Port: 80, Tags: []string{"v2"}}, time.Hour)
	put(t, s, service.Instance{Service: "web", ID: "b", Address: "10.0.0.2", Port: 80}, time.Hour)
	eventually(t, "NOERROR[10.0.0.1 10.0.0.2]", resolve(t, s, "web.service.concord.", dns.TypeA))
	eventually(t, "NOERROR[1 1 80 0a000001.addr.concord.]", resolve(t, s, "v2.web.service.concord.", dns.TypeSRV))
	eventually(t, "NOERROR[web.service.concord.]", resolve(t, s, "2.0.0.10.in-addr.arpa.", dns.TypePTR))
	eventually(t, "NOERROR[10.1.1.1]", resolve(t, s, "n2.node.concord.", dns.TypeA))
	must(t, service.Deregister(t.Context(), s, "web", "b"))
	eventually(t, "REFUSED[]", resolve(t, s, "2.0.0.10.in-addr.arpa.", dns.TypePTR))

	put(t, s, service.Instance{Service: "db", Address: "10.0.0.3", Port: 80}, time.Hour) // the log then contains the commit index
	c.Kill(1)
	c.Kill(2)
	eventually(t, "SERVFAIL[]", resolve(t, s, "new.service.concord.", dns.TypeA))
	eventually(t, "NOERROR[10.0.0.1]", resolve(t, s, "web.service.concord.", dns.TypeA))
	c.Restart(0)
	eventually(t, "NOERROR[10.0.0.1]", resolve(t, c.Node(0), "web.service.concord.", dns.TypeA))
}

func TestDNSOfQuarantinedMember(t *testing.T) {
	t.Parallel()
	n := concordtest.Start(t, 1, concord.DNS(concord.DNSConfig{Addr: "127.0.0.1:0"})).Node(0)
	put(t, n, service.Instance{Service: "web", Address: "10.0.0.1", Port: 80}, time.Hour)
	eventually(t, "NOERROR[10.0.0.1]", resolve(t, n, "web.service.concord.", dns.TypeA))
	_, err := n.SetAlarm(t.Context(), kv.Alarm{Member: n.Status().Member, Type: kv.AlarmDataMismatch}, true)
	must(t, err)
	eventually(t, "SERVFAIL[]", resolve(t, n, "web.service.concord.", dns.TypeA))
}

// lineFinder is a log that records whether a line has contained text.
type lineFinder struct {
	text  string
	found atomic.Bool
}

func (f *lineFinder) Write(line []byte) (int, error) {
	if strings.Contains(string(line), f.text) {
		f.found.Store(true)
	}
	return len(line), nil
}

// The doctor, which does not run in this cluster, reports the same tasks as the log.
func TestUnstoredResultsAreReported(t *testing.T) {
	need.Long(t)
	t.Parallel()
	log := &lineFinder{text: `task="the storage of the results of health checks"`}
	e, n := startEndpoint(t), concordtest.Start(t, 1, concord.Logger(slog.New(slog.NewTextHandler(log, nil)))).Node(0)
	put(t, n, e.instance, 0)
	eventually(t, "[up]", states(t, n))
	_, err := n.SetAlarm(t.Context(), kv.Alarm{Member: 9, Type: kv.AlarmCorrupt}, true) // it rejects all writes
	must(t, err)
	e.status.Store(http.StatusServiceUnavailable)
	poll.Until(t, "the log names the task", log.found.Load)
}

// TestMassFailureOfChecks checks that DNS returns the last healthy instances when all checks of a
// service fail.
func TestMassFailureOfChecks(t *testing.T) {
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1, concord.DNS(concord.DNSConfig{Addr: "127.0.0.1:0"})).Node(0)
	e.instance.Check.URL = "http://" + e.instance.HostPort()
	for i := range 5 {
		e.instance.ID, e.instance.Address = fmt.Sprint(i), fmt.Sprint("10.0.0.", i+1)
		put(t, s, e.instance, 0)
	}
	eventually(t, "[up, up, up, up, up]", states(t, s))
	e.status.Store(http.StatusBadGateway)
	eventually(t, "["+strings.Repeat("down HTTP status 502, ", 4)+"down", states(t, s))
	eventually(t, "15 keys", keys(t, s, servicekey.Services))
	eventually(t, "NOERROR[10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4 10.0.0.5]", resolve(t, s, "web.service.concord.", dns.TypeA))
	eventually(t, `NOERROR["mass failure`, resolve(t, s, "web.service.concord.", dns.TypeTXT))
	e.status.Store(http.StatusOK)
	eventually(t, "10 keys", keys(t, s, servicekey.Services))
}

func TestDNSPortInUse(t *testing.T) {
	t.Parallel()
	first := concordtest.Start(t, 1, concord.DNS(concord.DNSConfig{Addr: "127.0.0.1:0"})).Node(0)
	second := concordtest.Start(t, 1, concord.DNS(concord.DNSConfig{Addr: first.DNSAddr()})).Node(0)
	if got := second.DNSAddr(); got != "" {
		t.Errorf("got the DNS address %q, want none", got)
	}
	if _, err := concord.Open(t.Context(), t.TempDir(), concord.DNS(concord.DNSConfig{Addr: "8600"})); !strings.Contains(fmt.Sprint(err), "HOST:PORT") {
		t.Errorf("got the error %v for an invalid address, want the correct form", err)
	}
}

func TestRemovedInstanceReturns(t *testing.T) {
	need.Long(t)
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1).Node(0)
	e.status.Store(http.StatusNotFound)
	e.instance.Check.RemoveAfter = 100 * time.Millisecond
	r, err := service.Register(t.Context(), s, e.instance, service.TTL(9*time.Second), service.Logger(slog.New(slog.DiscardHandler)))
	must(t, err)
	defer r.Close(t.Context())
	eventually(t, "[]", states(t, s))
	e.status.Store(http.StatusOK)
	eventually(t, "[up]", states(t, s))
}

func TestHealthSurvivesNewRegistration(t *testing.T) {
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1).Node(0)
	put(t, s, e.instance, time.Hour)
	again := func(want string) {
		t.Helper()
		e.instance.Tags = append(e.instance.Tags, fmt.Sprint("v", len(e.instance.Tags)))
		put(t, s, e.instance, time.Hour)
		instance, err := kv.Get(t.Context(), s, servicekey.Ref{Service: "web", ID: "a"}.InstanceKey(), kv.Strong)
		must(t, err)
		res, err := s.Range(t.Context(), kv.Range{Key: servicekey.Ref{Service: "web", ID: "a"}.HealthKey(), Revision: instance.ModRevision})
		must(t, err)
		if health := res.KVs[0]; !strings.Contains(string(health.Value), `"state":"`+want) || health.Lease != instance.Lease {
			t.Errorf("got %s with the lease %v, want the state %s with %v", health.Value, health.Lease, want, instance.Lease)
		}
	}
	eventually(t, "[up]", states(t, s))
	again("up")
	e.instance.Check.Timeout = 20 * time.Second
	again("up")
	e.instance.Check.Headers = "X-Key: rotated"
	again("up")
	e.instance.Check.URL = "/?key=rotated"
	again("up")
	e.status.Store(http.StatusBadGateway)
	eventually(t, "[down", states(t, s))
	again("down")
	e.instance.Check.DownAfter = 5
	again("down")
	e.instance.Check.URL = "/other"
	again("unknown")
}

func TestReasonChanges(t *testing.T) {
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1).Node(0)
	e.status.Store(http.StatusServiceUnavailable)
	put(t, s, e.instance, 0)
	eventually(t, "[down HTTP status 503", states(t, s))
	e.status.Store(http.StatusUnauthorized)
	eventually(t, "[down HTTP status 401", states(t, s))
}

func TestChecksAndMaintenanceAtMemoryLimit(t *testing.T) {
	need.Long(t)
	s, err := concord.Open(t.Context(), t.TempDir(), concord.MemoryLimit(96<<20)) // the files of concordtest would count as memory
	must(t, err)
	defer s.Close()
	e := startEndpoint(t)
	put(t, s, e.instance, 0)
	eventually(t, "[up]", states(t, s))
	heap := make([]byte, 96<<20) // also uses up the memory that a full member reserves for small writes
	defer runtime.KeepAlive(heap)
	isRejected := func(key []byte, size int) bool {
		_, err := kv.Put(t.Context(), s, key, make([]byte, size))
		return errors.Is(err, kv.ErrNoMemory)
	}
	registered, unknown := servicekey.Ref{Service: "web", ID: "a"}, servicekey.Ref{Service: "db", ID: "b"}
	eventually(t, "true", func() string {
		runtime.GC()
		return fmt.Sprint(isRejected(unknown.MaintenanceKey(), 1))
	})
	if !isRejected(registered.VoteKey("other"), 1) || !isRejected(registered.MaintenanceKey(), 8<<10) {
		t.Error("a client has stored a vote or a large value in a full member, want ErrNoMemory")
	}
	_, err = kv.DeleteRange(t.Context(), s, kv.Op{Key: []byte(servicekey.Checkers), End: kv.Prefix([]byte(servicekey.Checkers))})
	must(t, err) // the member needs a new lease
	e.status.Store(http.StatusServiceUnavailable)
	eventually(t, "[down HTTP status 503]", states(t, s))
	must(t, service.Disable(t.Context(), s, "web", "a", "repair"))
	must(t, service.Enable(t.Context(), s, "web", "a"))
}

func TestFirstResultsDecide(t *testing.T) {
	need.Long(t)
	t.Parallel()
	e, s := startEndpoint(t), concordtest.Start(t, 1).Node(0)
	e.status.Store(http.StatusServiceUnavailable)
	e.instance.Check.Interval, e.instance.Check.DownAfter = time.Hour, 1000
	began := time.Now().Truncate(time.Millisecond)
	put(t, s, e.instance, 0)
	eventually(t, "[down HTTP status 503]", states(t, s))
	web, err := service.Lookup(t.Context(), s, "web")
	must(t, err)
	if since := web.Instances[0].Since; since.Before(began) || since.After(time.Now()) {
		t.Errorf("the instance is down since %v, want a time between %v and now", since, began)
	}
	e.status.Store(http.StatusOK)
	eventually(t, "[up]", states(t, s))
}
