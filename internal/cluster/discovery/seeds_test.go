package discovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func mustParseAddr(text string) netip.Addr { return netip.MustParseAddr(text) }

func rejectIdentify(context.Context, string) (Announcement, error) {
	return Announcement{}, errors.New("refused")
}

// fakeSeeds provides DNS and the processes at seed addresses.
type fakeSeeds struct {
	mu        sync.Mutex
	hosts     map[string][]string     // addresses by host name
	srv       map[string][]*net.SRV   // SRV records by name
	responses map[string]Announcement // announcements by IP:PORT
	queries   map[string]int          // number of queries by IP:PORT
	dnsErr    error                   // error of all DNS lookups
	silent    map[string]bool         // addresses that never respond
}

func newFakeSeeds() *fakeSeeds {
	return &fakeSeeds{hosts: map[string][]string{}, srv: map[string][]*net.SRV{}, responses: map[string]Announcement{}, queries: map[string]int{}, silent: map[string]bool{}}
}

func (w *fakeSeeds) LookupNetIP(_ context.Context, network, host string) (out []netip.Addr, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dnsErr != nil {
		return nil, w.dnsErr
	}
	for _, addr := range w.hosts[host] {
		out = append(out, netip.MustParseAddr(addr))
	}
	if len(out) == 0 || network != "ip" {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return out, nil
}

func (w *fakeSeeds) LookupSRV(_ context.Context, service, proto, name string) (string, []*net.SRV, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dnsErr != nil {
		return "", nil, w.dnsErr
	}
	if records := w.srv[name]; len(records) > 0 && service+proto == "" {
		return name, records, nil
	}
	return "", nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (w *fakeSeeds) identify(ctx context.Context, addr string) (Announcement, error) {
	w.mu.Lock()
	w.queries[addr]++
	a, ok := w.responses[addr]
	busy := w.silent[addr]
	w.mu.Unlock()
	if busy {
		<-ctx.Done()
		return Announcement{}, ctx.Err()
	}
	if !ok {
		return Announcement{}, errors.New("connection refused")
	}
	return a, nil
}

// change calls f with the lock held.
func (w *fakeSeeds) change(f func(w *fakeSeeds)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f(w)
}

func (w *fakeSeeds) queryCount(addr string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.queries[addr]
}

func (w *fakeSeeds) queriedAddrs() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.queries))
}

// withSeeds runs f with a Discovery that uses seeds, in a synctest bubble.
func withSeeds(t *testing.T, seeds Seeds, f func(w *fakeSeeds, d *Discovery, s *testSelf, log *logRecorder)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w, s, log := newFakeSeeds(), newTestSelf(1), &logRecorder{}
		seeds.Resolver = w
		d, err := New(Config{Cluster: "c", Self: s.self, Seeds: seeds, Identify: w.identify, Logger: log.logger()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() { _ = d.Run(ctx) }) // always nil
		f(w, d, s, log)
		stop()
		wg.Wait()
	})
}

func ids(list []Process) (out []uint64) {
	for _, s := range list {
		out = append(out, s.ID)
	}
	return out
}

func TestSeedAddresses(t *testing.T) {
	seeds := Seeds{Addrs: []string{"10.0.0.2", "10.0.0.3:7", "many", "fd00::9", "[fd00::8]", "[fd00::8]:7", "self"}}
	withSeeds(t, seeds, func(w *fakeSeeds, d *Discovery, s *testSelf, _ *logRecorder) {
		w.change(func(w *fakeSeeds) {
			w.hosts["many"] = []string{"10.0.1.1", "::ffff:10.0.1.2", "fd00::1"}
			w.hosts["self"] = []string{"10.0.0.1"}
			w.responses["10.0.0.2:2380"], w.responses["10.0.1.2:2380"] = remoteAnnouncement(2), remoteAnnouncement(3)
			w.responses["10.0.0.1:2380"] = d.Self()
		})
		advance(10 * time.Second)
		want := []string{"10.0.0.1:2380", "10.0.0.2:2380", "10.0.0.3:7", "10.0.1.1:2380", "10.0.1.2:2380", "[fd00::1]:2380", "[fd00::8]:2380", "[fd00::8]:7", "[fd00::9]:2380"}
		if got := w.queriedAddrs(); !slices.Equal(got, want) {
			t.Errorf("queried %v, want %v", got, want)
		}
		known := d.Processes()
		if !slices.Equal(ids(known), []uint64{2, 3}) || known[1].From != "10.0.1.2:2380" || known[1].Source != "seeds" {
			t.Errorf("got processes %+v", known)
		}
	})
}

func TestDNSSeeds(t *testing.T) {
	withSeeds(t, Seeds{DNS: []string{"svc", "port:99", "_x._tcp.srv"}}, func(w *fakeSeeds, d *Discovery, s *testSelf, log *logRecorder) {
		advance(10 * time.Second)
		if lines := log.lines(); len(lines) != 3 {
			t.Errorf("got log output\n%s\nwant three lines", strings.Join(lines, "\n"))
		}
		w.change(func(w *fakeSeeds) {
			w.hosts["svc"], w.hosts["port"], w.hosts["h1"] = []string{"10.0.0.2"}, []string{"10.0.0.3"}, []string{"10.0.0.4"}
			w.srv["_x._tcp.srv"] = []*net.SRV{{Target: "h1.", Port: 5}, {Target: "gone.", Port: 6}, {Target: ".", Port: 7}, {Target: "h1.", Port: 0}}
			w.responses["10.0.0.2:2380"], w.responses["10.0.0.3:99"] = remoteAnnouncement(2), remoteAnnouncement(3)
		})
		w.change(func(w *fakeSeeds) {
			w.hosts["h1"] = []string{"10.0.0.4"}
			w.responses["10.0.0.4:5"] = remoteAnnouncement(4)
		})
		advance(5 * time.Second)
		if got := w.queriedAddrs(); !slices.Equal(got, []string{"10.0.0.2:2380", "10.0.0.3:99", "10.0.0.4:5"}) {
			t.Errorf("queried %v", got)
		}
		if got := ids(d.Processes()); !slices.Equal(got, []uint64{2, 3, 4}) {
			t.Errorf("got processes %v, want 2, 3 and 4", got)
		}
		// New SRV records take precedence over addresses.
		w.change(func(w *fakeSeeds) {
			w.hosts["h2"], w.responses["10.0.0.5:7"] = []string{"10.0.0.5"}, remoteAnnouncement(5)
			w.srv["_concord-peer._tcp.svc"] = []*net.SRV{{Target: "h2.", Port: 7}}
		})
		advance(5 * time.Second)
		if got := ids(d.Processes()); !slices.Contains(got, 5) {
			t.Errorf("got processes %v, want 5 among them", got)
		}
	})
}

// A member queries less often. Failures of DNS do not affect other seeds.
func TestSeedQueryIntervals(t *testing.T) {
	withSeeds(t, Seeds{Addrs: []string{"10.0.0.2", "name"}}, func(w *fakeSeeds, d *Discovery, s *testSelf, log *logRecorder) {
		w.change(func(w *fakeSeeds) {
			w.responses["10.0.0.2:2380"], w.dnsErr = remoteAnnouncement(2), errors.New("DNS is down")
		})
		count := func(d time.Duration) int {
			before := w.queryCount("10.0.0.2:2380")
			advance(d)
			return w.queryCount("10.0.0.2:2380") - before
		}
		if n := count(time.Minute); n < 24 || n > 38 {
			t.Errorf("sent %d queries per minute without a cluster", n)
		}
		s.change(func(a *Announcement) { a.ClusterID = 1 })
		d.Announce()
		if n := count(10 * time.Minute); n < 15 || n > 26 {
			t.Errorf("sent %d queries in ten minutes as a member", n)
		}
		if lines := log.lines(); len(lines) != 1 || !strings.Contains(lines[0], "DNS is down") {
			t.Errorf("got log output\n%s\nwant one line", strings.Join(lines, "\n"))
		}
	})
}

// Frequent changes of the announcement must not postpone the queries.
func TestAnnounceDoesNotDelaySeedQueries(t *testing.T) {
	withSeeds(t, Seeds{Addrs: []string{"10.0.0.2"}}, func(w *fakeSeeds, d *Discovery, _ *testSelf, _ *logRecorder) {
		for range 60 {
			d.Announce()
			advance(time.Second)
		}
		if n := w.queryCount("10.0.0.2:2380"); n < 20 || n > 40 {
			t.Errorf("sent %d queries per minute, want about 30", n)
		}
	})
}

func TestFailingSeeds(t *testing.T) {
	withSeeds(t, Seeds{Addrs: []string{"10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"}}, func(w *fakeSeeds, d *Discovery, s *testSelf, log *logRecorder) {
		other, broken := remoteAnnouncement(2), remoteAnnouncement(3)
		other.Cluster, broken.Name = "d", "a\x1bb"
		w.change(func(w *fakeSeeds) {
			w.responses["10.0.0.2:2380"], w.responses["10.0.0.3:2380"], w.silent["10.0.0.4:2380"] = other, broken, true
		})
		advance(time.Minute)
		if known := d.Processes(); len(known) != 0 {
			t.Errorf("got processes %+v, want none", known)
		}
		foreign := d.Foreign()
		if len(foreign) != 1 || foreign[0].Cluster != "d" || foreign[0].Addr != "10.0.0.2:2380" || foreign[0].Reason != OtherCluster {
			t.Errorf("got foreign processes %+v", foreign)
		}
		problems := d.Problems()
		if len(problems) != 4 || !strings.Contains(problems[0].Err.Error(), `cluster "d"`) || !errors.Is(problems[2].Err, context.DeadlineExceeded) {
			t.Errorf("got problems %+v, want 4", problems)
		}
		if lines := log.lines(); len(lines) != 4 {
			t.Errorf("got log output\n%s\nwant four lines", strings.Join(lines, "\n"))
		}
		w.change(func(w *fakeSeeds) { w.responses["10.0.0.5:2380"] = remoteAnnouncement(5) })
		advance(15 * time.Second)
		if problems := d.Problems(); len(problems) != 3 || len(d.Processes()) != 1 {
			t.Errorf("got problems %+v, want 3", problems)
		}
	})
}

func TestSeedFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "seeds")
	withSeeds(t, Seeds{File: path}, func(w *fakeSeeds, d *Discovery, s *testSelf, log *logRecorder) {
		advance(10 * time.Second)
		if problems := d.Problems(); len(problems) != 1 || problems[0].Target != path || !errors.Is(problems[0].Err, os.ErrNotExist) {
			t.Errorf("got problems %+v, want that of the missing file", problems)
		}
		write := func(text string) {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			advance(3 * time.Second)
		}
		write("\uFEFF10.0.0.2 # the first\r\n\n  10.0.0.3:7\t\nbad one\n")
		if got := w.queriedAddrs(); !slices.Equal(got, []string{"10.0.0.2:2380", "10.0.0.3:7"}) {
			t.Errorf("queried %v", got)
		}
		if problems := d.Problems(); len(problems) != 3 || problems[2].Target != "bad one" {
			t.Errorf("got problems %+v, want 3", problems)
		}
		write("10.0.0.4\n")
		if got := w.queriedAddrs(); !slices.Contains(got, "10.0.0.4:2380") {
			t.Errorf("queried %v, want the new address among them", got)
		}
		if problems := d.Problems(); len(problems) != 1 || problems[0].Target != "10.0.0.4:2380" {
			t.Errorf("got problems %+v, want that of the new address", problems)
		}
		var many strings.Builder
		for i := range 10 * maxSeedAddrs {
			fmt.Fprintf(&many, "10.1.%d.%d\n", i/256, i%256)
		}
		write(many.String())
		if n := len(w.queriedAddrs()); n != maxSeedAddrs+3 {
			t.Errorf("queried %d addresses of a long file", n)
		}
		write(strings.Repeat("x", 2*maxSeedFile))
		if problems := d.Problems(); len(problems) != 1 || problems[0].Target != path {
			t.Errorf("got problems %+v, want that of the file", problems)
		}
	})
}

func TestScanOfSeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeSeeds()
		w.responses["10.0.0.2:2380"] = remoteAnnouncement(2)
		cfg := Config{Cluster: "c", BeaconKey: testKey(1), Multicast: Multicast{Off: true}, Seeds: Seeds{Addrs: []string{"10.0.0.2", "10.0.0.3"}, Resolver: w}, Identify: w.identify}
		began := time.Now()
		f, err := Scan(context.Background(), cfg, 5*time.Second)
		if err != nil || len(f.Processes) != 1 || len(f.Problems) != 1 || f.Problems[0].Target != "10.0.0.3:2380" || time.Since(began) != 5*time.Second {
			t.Errorf("Scan = %+v, %v after %v", f, err, time.Since(began))
		}
		cfg.Cluster = ""
		if _, err := Scan(context.Background(), cfg, time.Second); err == nil {
			t.Error("Scan accepted a secret without a cluster name")
		}
	})
}

func TestFailingSeedWithPortIsLoggedOnce(t *testing.T) {
	withSeeds(t, Seeds{Addrs: []string{"10.0.0.2:2380"}}, func(w *fakeSeeds, _ *Discovery, _ *testSelf, log *logRecorder) {
		other := remoteAnnouncement(2)
		other.Cluster = "other"
		w.change(func(w *fakeSeeds) { w.responses["10.0.0.2:2380"] = other })
		advance(time.Minute)
		text := strings.Join(log.lines(), "\n")
		if strings.Count(text, "source failed") != 1 || strings.Contains(text, "works again") {
			t.Errorf("got log output\n%s\nwant one failure and no recovery", text)
		}
	})
}

// slowResolver needs 20 s for the addresses of a host.
type slowResolver struct{ Resolver }

func (r slowResolver) LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(20 * time.Second):
		return r.Resolver.LookupNetIP(ctx, network, host)
	}
}

func TestSlowLookupIsCompletedAndDelaysNoOtherSeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeSeeds()
		w.hosts["slow"] = []string{"10.0.0.3"}
		w.responses["10.0.0.3:2380"] = remoteAnnouncement(3)
		seeds := Seeds{Addrs: []string{"10.0.0.2", "slow", "unknown"}, Resolver: slowResolver{w}}
		d, err := New(Config{Cluster: "c", Self: newTestSelf(1).self, Seeds: seeds, Identify: w.identify})
		if err != nil {
			t.Fatal(err)
		}
		check := func(found []uint64, untried ...string) {
			t.Helper()
			if !slices.Equal(ids(d.Processes()), found) || !slices.Equal(d.UntriedSeeds(), untried) {
				t.Errorf("found %v, and has not tried %q; want %v and %q", ids(d.Processes()), d.UntriedSeeds(), found, untried)
			}
		}
		check(nil, seeds.Addrs...)
		go d.Run(t.Context())
		advance(5 * time.Second)
		w.change(func(w *fakeSeeds) { w.responses["10.0.0.2:2380"] = remoteAnnouncement(2) })
		advance(5 * time.Second)
		check([]uint64{2}, "slow", "unknown")
		advance(11 * time.Second)
		check([]uint64{2, 3})
	})
}
