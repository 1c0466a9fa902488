package doctor

import (
	"context"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/kv"
)

func newExamination() *ownExamination {
	record := &Record{names: map[string]string{kv.MemberID(2).String(): "n2"}}
	return &ownExamination{Doctor: New(Host{Name: "n1", ElectionTimeout: time.Second}, record)}
}

// checkFound expects one finding that contains want, or none if want is empty.
func checkFound(t *testing.T, found []kv.Finding, want string) {
	t.Helper()
	if len(found) != min(len(want), 1) {
		t.Errorf("got %v, want %q", found, want)
	} else if want != "" && !strings.Contains(found[0].Subject+": "+found[0].String(), want) {
		t.Errorf("got %v, want %q", found, want)
	}
}

func TestLinks(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		before, now, silent, timerDelay time.Duration
		resent                          [10]uint32
		want                            string
	}{
		"distant":       {before: 190 * ms, now: 200 * ms},
		"too distant":   {before: 210 * ms, now: 210 * ms, want: "takes 210ms"},
		"degraded":      {before: ms, now: 150 * ms, want: "at best 1ms"},
		"busy machine":  {before: ms, now: 150 * ms, timerDelay: 90 * ms, want: "lacks CPU"},
		"busy and slow": {before: ms, now: 600 * ms, timerDelay: 40 * ms, want: "takes 600ms"},
		"lost member":   {before: 300 * ms, now: 300 * ms, silent: interval},
		"lossy":         {before: ms, now: ms, resent: [10]uint32{10, 0, 10, 10, 0, 10, 10}, want: "n2 loses packets: 5 %"},
		"rare losses":   {before: ms, now: ms, resent: [10]uint32{1, 1, 1, 1, 1, 1}},
		"interrupted":   {before: ms, now: ms, resent: [10]uint32{50, 50}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newExamination()
			e.timerDelay.Store(int64(c.timerDelay))
			p := transport.PeerStatus{ID: 2, Addr: "a", Connected: true, RoundTrip: c.before}
			for _, resent := range c.resent {
				e.all = nil
				e.checkLinks([]transport.PeerStatus{p}, map[string]packets{"a": {sent: 100, resent: resent}})
				p.RoundTrip, p.Silent = c.now, c.silent
			}
			checkFound(t, e.all, c.want)
		})
	}
}

func TestOneWayLinkNamesItsError(t *testing.T) {
	blocked := &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
	for want, peers := range map[string][]transport.PeerStatus{
		"":                           {{ID: 2, Err: blocked}, {ID: 2, Inbound: true, Err: context.DeadlineExceeded}},
		"n2: n2 runs, but n1 cannot": {{ID: 2, Inbound: true, Err: blocked}, {Connected: true}},
		"n1: n1 can connect to no":   {{ID: 2, Inbound: true, Err: blocked}, {}},
		"the name servers of n1":     {{ID: 2, Inbound: true, Err: new(net.DNSError)}, {}},
	} {
		e := newExamination()
		e.checkDirections(peers, []kv.Member{{ID: e.host.ID, Learner: true}})
		e.checkDirections(peers, []kv.Member{{ID: 2, Learner: true}})
		checkFound(t, e.all, "")
		e.checkDirections(peers, nil)
		checkFound(t, e.all, want)
	}
}

func TestOutageOfTheNameServers(t *testing.T) {
	p := &ports{Doctor: newExamination().Doctor}
	fail := func(context.Context, string) ([]string, error) { return nil, new(net.DNSError) }
	for addr, want := range map[string]string{"n2.test:2380": "DNS lookups of n1", "10.0.0.2:2380": "", "unix:/n2": ""} {
		checkFound(t, p.ofName(t.Context(), addr, fail), want)
	}
}

func TestPacketsCountOnceAndClosedConnectionsAreForgotten(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var r Record
	for range 3 {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		r.Dialed("a", conn)
		_, err = conn.Write([]byte("x"))
		first, second := r.dialed.measure()["a"], r.dialed.measure()["a"]
		if fresh := first.sent - first.resent + second.sent - second.resent; runtime.GOOS == "linux" && fresh != 1 {
			t.Errorf("got %v and %v (%v), want one packet", first, second, err)
		}
		conn.Close()
	}
	if len(r.dialed.counted) != 1 {
		t.Errorf("%d connections remain", len(r.dialed.counted))
	}
}
