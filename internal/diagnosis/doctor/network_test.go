package doctor

import (
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/kv"
)

func TestFailedProbesBlameTheCommonEnd(t *testing.T) {
	rejected := &peertls.HandshakeError{ByPeer: true}
	for want, probed := range map[string]map[uint64]error{
		"":                                {},
		"n2: n2 runs, but n1 cannot open": {2: os.ErrDeadlineExceeded},
		"n1: n1 can open no new":          {2: os.ErrDeadlineExceeded, 3: os.ErrDeadlineExceeded},
		"list and the clock of n2":        {2: rejected},
		"give n1 a current peer":          {2: rejected, 3: rejected},
		"no ephemeral port":               {2: syscall.EADDRNOTAVAIL},
	} {
		e := newExamination()
		e.probed.Store(&probed)
		e.checkDirections([]transport.PeerStatus{{ID: 2, Connected: true}, {ID: 3, Connected: true}}, nil)
		checkFound(t, e.all, want)
	}
}

func TestLostPacketsAreNoClosedPort(t *testing.T) {
	e := newExamination()
	e.probed.Store(&map[uint64]error{2: os.ErrDeadlineExceeded})
	e.links = map[uint64]link{2: {packets: slices.Repeat([]packets{{sent: 10, resent: 3}}, 5)}}
	e.checkDirections([]transport.PeerStatus{{ID: 2, Connected: true}}, nil)
	checkFound(t, e.all, "")
}

func TestBrokenLinkHasItsError(t *testing.T) {
	members := []kv.MemberOverview{{Member: kv.Member{ID: 2, Name: "n2"}, Unlinked: []kv.MemberID{3}}, {Member: kv.Member{ID: 3}}}
	responses := []*Response{{DialErrors: map[kv.MemberID]string{3: "no route"}}, nil}
	f := kv.Finding{Kind: "link"}
	explainBrokenLinks(&f, members, responses)
	if f.Evidence != "from n2: no route" {
		t.Errorf("got %q", f.Evidence)
	}
}

func TestOnlyRepeatedCutsCount(t *testing.T) {
	var c cuts
	for _, step := range []struct{ second, count, want int64 }{{0, 1, 0}, {20, 2, 0}, {40, 3, 20}, {70, 3, 20}, {80, 3, 0}, {900, 4, 0}} {
		if got := c.period(uint64(step.count), time.Unix(step.second, 0)); got != time.Duration(step.want)*time.Second {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}

func TestSizeLimitIsNoRandomLoss(t *testing.T) {
	if err := findSizeLimit(func(size int) bool { return size < 1350 }); err == nil || !strings.Contains(err.Error(), "1300 bytes") {
		t.Errorf("got %v", err)
	}
	for lost := range 15 {
		once, forever := 0, 0
		if err := findSizeLimit(func(int) bool { once++; return once != lost }); err != nil {
			t.Errorf("after one lost packet: %v", err)
		}
		if err := findSizeLimit(func(int) bool { forever++; return forever < lost }); err != nil {
			t.Errorf("after a lost link: %v", err)
		}
	}
}

func TestNetworkLimits(t *testing.T) {
	for want, settings := range map[string]map[string]string{
		"":           {"core/somaxconn": "4096", "ipv4/tcp_rmem": "4096\t131072\t6291456", "netfilter/nf_conntrack_max": "100"},
		"dropped 5":  {"core/somaxconn": "8"},
		"8192 bytes": {"ipv4/tcp_wmem": "4096\t4096\t8192"},
		"tracks 99":  {"netfilter/nf_conntrack_count": "99", "netfilter/nf_conntrack_max": "100"},
	} {
		proc := fstest.MapFS{"self/net/netstat": {Data: []byte("TcpExt: Other ListenOverflows\nTcpExt: 1 7\n")}}
		for name, value := range settings {
			proc["sys/net/"+name] = &fstest.MapFile{Data: []byte(value + "\n")}
		}
		limits := networkLimits{proc: proc, overflows: []int{2}}
		checkFound(t, limits.findings("n1"), want)
	}
}

func TestOneSlowLookupBreaksNoSource(t *testing.T) {
	for want, err := range map[string]error{"": &net.DNSError{IsTimeout: true}, "join-dns": &net.DNSError{IsNotFound: true}} {
		checkFound(t, sourceFindings("n1", []discovery.Problem{{Err: err, Since: time.Now().Add(-20 * time.Second)}}), want)
	}
}
