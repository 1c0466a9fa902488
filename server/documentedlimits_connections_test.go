package server_test

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// lineStream is the body of a stream of server-sent events.
type lineStream struct {
	t     *testing.T
	lines *bufio.Reader
}

func (b *browser) openLines(target string) lineStream {
	b.t.Helper()
	resp, err := (&http.Client{Transport: b.web.Transport, Timeout: 2 * time.Minute}).Get(b.base + target)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = resp.Body.Close() })
	return lineStream{b.t, bufio.NewReader(resp.Body)}
}

// await returns the next line that contains part.
func (s lineStream) await(part string) string {
	s.t.Helper()
	for {
		line, err := s.lines.ReadString('\n')
		if err != nil {
			s.t.Fatalf("got %q and %v, want a line with %q", line, err, part)
		}
		if strings.Contains(line, part) {
			return line
		}
	}
}

func TestNumbersOfHeartbeats(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		for _, target := range []string{
			"/v1/watch?initial", "/v1/watch?keys-only&interval=10s", "/v1/watch?keys-only&interval=10s&key=a&key=b",
			"/v1/locks/l?watch", "/v1/services?watch", "/v1/services/web?watch", "/v1/services/web?watch&differences",
		} {
			for parameter, interval := range map[string]time.Duration{"": 15 * time.Second, "&heartbeat=1s": time.Second} {
				stream, longest := m.openLines(target+parameter), time.Duration(0)
				for began := time.Now(); time.Since(began) < 3*interval; {
					last := time.Now()
					stream.await("")
					longest = max(longest, time.Since(last))
				}
				if longest > interval || longest < interval/2 {
					t.Errorf("%s: the longest silence is %v, want up to %v", target+parameter, longest, interval)
				}
			}
		}
	})
}

func TestNumberOfSecondsWithoutLeader(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		c, m := startHTTP(t, 3)
		stream := m[0].openLines("/v1/watch?initial")
		c.Partition([]int{0}, []int{1, 2})
		for c.Node(0).Status().Leader != 0 {
			time.Sleep(10 * time.Millisecond)
		}
		began := time.Now()
		stream.await("event: failed")
		if got := time.Since(began); got < 2*time.Second || got > 4*time.Second {
			t.Errorf("the stream has ended after %v without a leader, want about 3s", got)
		}
	})
}

func connectTo(t *testing.T, addr net.Addr) net.Conn {
	t.Helper()
	conn, err := virtual.Dial(t.Context(), addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// servesVersion sends headers of the given size, with a pause before their end.
func servesVersion(conn net.Conn, size int, pause time.Duration) bool {
	const first, last = "GET /version HTTP/1.1\r\nHost: localhost\r\nPadding: ", "\r\n\r\n"
	_, _ = io.WriteString(conn, first+letters(size-len(first)-len(last))) // after an error, the read fails too
	time.Sleep(pause)
	_, _ = io.WriteString(conn, last)
	line, _ := bufio.NewReader(conn).ReadString('\n')
	return strings.Contains(line, " 200 ")
}

func TestNumbersOfHandshakes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		cert, pool := certstest.New(t, "test")
		plain, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{})
		secure, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}})
		for pause, want := range map[time.Duration]bool{4999 * time.Millisecond: true, 5001 * time.Millisecond: false} {
			if got := servesVersion(connectTo(t, plain[0]), 100, pause); got != want {
				t.Errorf("headers in %v: served is %v, want %v", pause, got, want)
			}
			slow := func(tls.ConnectionState) error { time.Sleep(pause); return nil }
			conn := tls.Client(connectTo(t, secure[0]), &tls.Config{RootCAs: pool, ServerName: "127.0.0.1", VerifyConnection: slow})
			if got := servesVersion(conn, 100, 0); got != want {
				t.Errorf("TLS handshake in %v: served is %v, want %v", pause, got, want)
			}
		}
		for size, want := range map[int]bool{68 << 10: true, 68<<10 + 1: false} {
			if got := servesVersion(connectTo(t, plain[0]), size, 0); got != want {
				t.Errorf("headers of %d bytes: served is %v, want %v", size, got, want)
			}
		}
	})
}

func TestNumberOfConnectionsPerAddress(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		remote := remoteListener{virtual.Listen(t), net.IPv4(192, 0, 2, 1)}
		start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{Connections: 100, Listeners: []net.Listener{remote}})
		for i := 1; i <= 76; i++ {
			if got := servesVersion(connectTo(t, remote.Addr()), 100, 0); got != (i <= 75) {
				t.Errorf("connection %d of 100: served is %v", i, got)
			}
		}
	})
}

func TestNumberOfSlowReader(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		watches := pb.NewWatchClient(dial(t, m.addr, insecure.NewCredentials(), grpc.WithInitialWindowSize(64<<10)))
		for pause, want := range map[time.Duration]codes.Code{59 * time.Second: codes.OK, 76 * time.Second: codes.Unavailable} {
			stream, err := watches.Watch(t.Context())
			m.must(nil, err)
			create := &pb.WatchCreateRequest{Key: []byte(pause.String() + "00001")}
			m.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
			m.must(stream.Recv())
			const puts = 8
			for range puts {
				m.fill(pause.String(), 1, 1, letters(128<<10))
				synctest.Wait()
			}
			time.Sleep(pause)
			for events := 0; events < puts && err == nil; {
				var r *pb.WatchResponse
				r, err = stream.Recv()
				events += len(r.GetEvents())
			}
			if status.Code(err) != want {
				t.Errorf("after %v: got %v, want %v", pause, err, want)
			}
		}
	})
}
