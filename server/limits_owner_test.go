package server

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

var uncompressed = grpc.UseCompressor("identity")

// serveVirtually runs test with the server of a single member, in virtual time.
func serveVirtually(t *testing.T, test func(*testing.T, *memberServer)) {
	virtual.Run(t, func(t *testing.T) {
		p := newMemberServer(t, concordtest.Start(t, 1).Node(0))
		defer func() { must(t, p.end()) }()
		test(t, p)
	})
}

func webClientOf(s *Server) *memberServer {
	return &memberServer{web: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, base: "http://" + s.Addrs()[0].String()}
}

// exchange returns the status and the body of a response, or 0 and the error.
func (p *memberServer) exchange(ctx context.Context, method, path string, body io.Reader) (int, string) {
	r, err := http.NewRequestWithContext(ctx, method, p.base+path, body)
	if err != nil {
		return 0, err.Error()
	}
	if paced, ok := body.(*pacedBody); ok {
		r.ContentLength = paced.Size()
	}
	resp, err := p.web.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

func TestLargeRequestAfterSmallOneWaitsOnlyForMemory(t *testing.T) {
	t.Parallel()
	const create = "\x0a\x05\x0a\x03key" // the field "create_request"
	for _, compression := range []grpc.CallOption{uncompressed, withGzip} {
		s, store, _ := startBlocking(t, time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		conn := dialWithGzip(t, s)
		stream, err := conn.NewStream(ctx, bothWays, pb.Watch_Watch_FullMethodName, compression)
		must(t, err)
		must(t, stream.SendMsg(paddedRequest(create, 0)))
		must(t, stream.RecvMsg(new(pb.WatchResponse)))
		other := make(chan error, 1)
		go func() {
			_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)}, compression)
			other <- err
		}()
		<-store.started

		must(t, stream.SendMsg(paddedRequest(create, 1<<20)))
		poll.Until(t, "the second request to wait", func() bool { return s.limits.Requests.Waiting()+s.limits.Decompressed.Waiting() == 1 })
		store.next <- struct{}{}
		must(t, <-other)
		must(t, stream.RecvMsg(new(pb.WatchResponse)))
	}
}

// A call that can stay open for ever must not hold the memory for which other requests wait.
func TestOpenCallsHoldNoSharedMemory(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		const size, held = 1 << 20, "\x0a\x04held"
		must(t, p.conn.Invoke(t.Context(), "/v3lockpb.Lock/Lock", paddedRequest(held, 0), new(emptypb.Empty)))
		check := func(name string, start func(context.Context)) {
			ctx, cancel := context.WithCancel(t.Context())
			start(ctx)
			time.Sleep(time.Second)
			if shared := p.limits.Requests.Used(); shared != 0 {
				t.Errorf("%s holds %d bytes", name, shared)
			}
			cancel()
			awaitRelease(t, p.Server)
		}
		for method, fields := range map[string]string{
			"/v3lockpb.Lock/Lock": held, "/v3electionpb.Election/Campaign": held, "/v3electionpb.Election/Observe": "\x0a\x04free",
			"/etcdserverpb.KV/Range": held, "/etcdserverpb.Watch/Watch": "",
		} {
			check(method, func(ctx context.Context) {
				stream, err := p.conn.NewStream(ctx, bothWays, method)
				must(t, err)
				must(t, stream.SendMsg(paddedRequest(fields, size))) // the client does not end the stream
			})
		}
		body := `{"name": "aGVsZA==", "unknown": [` + strings.Repeat("{},", 1000) + `"` + strings.Repeat("a", size) + `"]}`
		for _, path := range []string{"/v3/lock/lock", "/v3/election/campaign", "/v3/election/observe"} {
			check(path, func(ctx context.Context) { go p.exchange(ctx, http.MethodPost, path, strings.NewReader(body)) })
		}
	})
}

func TestSecondRequestOfUnaryCallIsNotReceived(t *testing.T) {
	t.Parallel()
	s, store, _ := startBlocking(t, time.Minute)
	stream, err := dialWithGzip(t, s).NewStream(t.Context(), bothWays, "/etcdserverpb.KV/Put", uncompressed)
	must(t, err)
	must(t, stream.SendMsg(&pb.PutRequest{Key: []byte("large")}))
	must(t, stream.SendMsg(&pb.PutRequest{Key: []byte("second"), Value: make([]byte, 1<<20)}))
	result := make(chan error, 1)
	go func() { result <- stream.RecvMsg(new(pb.PutResponse)) }()
	select {
	case <-store.started:
		store.next <- struct{}{}
		must(t, <-result)
	case err := <-result:
		t.Errorf("the call ended without its first request: %v", err)
	}
	if received, _ := s.split.Traffic(); received >= 1<<20 {
		t.Errorf("the server has received %d bytes", received)
	}
}

func TestGatewayClientsShareNoLimitOfStreams(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const streams = 4
		p := newMemberServerWith(t, concordtest.Start(t, 1).Node(0), Config{Streams: streams})
		defer func() { must(t, p.end()) }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 2 * streams {
			go p.exchange(ctx, http.MethodPost, "/v3/watch", strings.NewReader(`{"create_request":{"key":"YQ=="}}`))
		}
		synctest.Wait()
		if status, text := p.exchange(ctx, http.MethodPost, "/v3/kv/put", strings.NewReader(`{"key":"eg=="}`)); status != http.StatusOK {
			t.Errorf("put: %d %s", status, text)
		}
	})
}

// Some clients end their stream in a frame of its own. An earlier status would cause a reset.
func TestStatusWaitsForTheEndOfTheStream(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		stream, err := p.conn.NewStream(t.Context(), bothWays, "/etcdserverpb.KV/Put")
		must(t, err)
		must(t, stream.SendMsg(&pb.PutRequest{Key: []byte("a")}))
		must(t, stream.RecvMsg(new(pb.PutResponse)))
		ended := make(chan error, 1)
		go func() { ended <- stream.RecvMsg(new(pb.PutResponse)) }()
		synctest.Wait()
		if len(ended) > 0 {
			t.Error("the status has preceded the end of the stream")
		}
		must(t, stream.CloseSend())
		synctest.Wait()
		if len(ended) == 0 || <-ended != io.EOF {
			t.Error("the call has not succeeded at the end of the stream")
		}
	})
}

func TestGatewayNoticesThatAWaiterHasLeft(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range 2 {
			p.exchange(ctx, http.MethodPost, "/v3/lock/lock", strings.NewReader(`{"name":"YQ=="}`+strings.Repeat(" ", 9000)))
		}
		time.Sleep(time.Second)
		keys, err := pb.NewKVClient(p.conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
		if keys.GetCount() != 1 {
			t.Errorf("the lock has %d keys, want only that of its holder: %v", keys.GetCount(), err)
		}
	})
}

// Nothing reads the connection after such an error, so the stream would outlive its client.
func TestGatewayEndsAStreamThatItCannotRead(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		withoutLength := io.MultiReader(strings.NewReader(`{"create_request":{"key":"YQ=="}} x`))
		if _, got := p.exchange(ctx, http.MethodPost, "/v3/watch", withoutLength); !strings.Contains(got, "invalid character") {
			t.Errorf("got %q, want the error of the second message", got)
		}
	})
}
