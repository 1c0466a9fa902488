package server

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// paddedRequest returns a request with the given encoded fields and a field that no method knows.
func paddedRequest(fields string, padding int) *emptypb.Empty {
	m := new(emptypb.Empty)
	encoded := protowire.AppendTag([]byte(fields), 500, protowire.BytesType)
	m.ProtoReflect().SetUnknown(protowire.AppendBytes(encoded, make([]byte, padding)))
	return m
}

// A call without an end counts for its connection, and holds no memory for decompression.
func TestOpenCallsCountTheirRequest(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		p := newMemberServer(t, concordtest.Start(t, 1).Node(0))
		defer func() { must(t, p.end()) }()
		const held, free = "\x0a\x04held", "\x0a\x04free" // the field "name"
		must(t, p.conn.Invoke(t.Context(), "/v3lockpb.Lock/Lock", paddedRequest(held, 0), new(emptypb.Empty)))
		for _, c := range []struct {
			method, name string
			size         int
		}{
			{"/v3lockpb.Lock/Lock", held, 100 << 10},
			{"/v3electionpb.Election/Campaign", held, 100 << 10},
			{"/v3electionpb.Election/Observe", held, 100 << 10},
			{"/v3electionpb.Election/Observe", free, 100 << 10},
			{"/grpc.health.v1.Health/Watch", free, 15 << 10},
		} {
			for _, compressor := range []string{"identity", "gzip"} {
				ctx, cancel := context.WithCancel(t.Context())
				stream, err := p.conn.NewStream(ctx, bothWays, c.method, grpc.UseCompressor(compressor))
				must(t, err)
				must(t, stream.SendMsg(paddedRequest(c.name, c.size)))
				must(t, stream.CloseSend())
				synctest.Wait()
				if own, shared := queuedMemory(p.Server), p.limits.Decompressed.Used(); own < int64(c.size) || shared != 0 {
					t.Errorf("%s with %s: %d bytes count for the connection, and %d are reserved", c.method, compressor, own, shared)
				}
				cancel()
				awaitRelease(t, p.Server)
			}
		}
	})
}

// If these calls count less memory than they use, they can fill a member, which then rejects the
// writes of all clients. The suite 'limits' tests that with a real process.
func TestOpenCallsOfTheGatewayCountTheirMemory(t *testing.T) {
	const measured = 106 << 10 // growth of concord_memory_used_bytes per idle keep-alive stream
	virtual.Run(t, func(t *testing.T) {
		p := newMemberServer(t, concordtest.Start(t, 1, concord.MemoryLimit(16<<30)).Node(0))
		defer func() { must(t, p.end()) }()
		const held = `{"name":"YQ=="}`
		must(t, p.conn.Invoke(t.Context(), "/v3lockpb.Lock/Lock", paddedRequest("\x0a\x01a", 0), new(emptypb.Empty)))
		countedMemory := func() int64 {
			time.Sleep(5 * time.Second) // the member sums it periodically
			return queuedMemory(p.Server)
		}
		before := countedMemory()
		for path, body := range map[string]string{
			"/v3/watch":             `{"create_request":{"key":"YQ=="}}`,
			"/v3/election/observe":  held,
			"/v3/election/campaign": held,
			"/v3/lock/lock":         held,
		} {
			ctx, cancel := context.WithCancel(t.Context())
			go p.exchange(ctx, http.MethodPost, path, strings.NewReader(body))
			if counted := countedMemory() - before; counted < measured {
				t.Errorf("%s counts %d KiB, want at least %d KiB", path, counted>>10, measured>>10)
			}
			cancel()
			if left := countedMemory() - before; left != 0 {
				t.Errorf("%s counts %d bytes after its end", path, left)
			}
		}
	})
}

func TestWaitingCallsOfTheGatewayUseWhatTheyCount(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		p := newMemberServer(t, concordtest.Start(t, 1, concord.MemoryLimit(16<<30)).Node(0))
		defer func() { must(t, p.end()) }()
		must(t, p.conn.Invoke(t.Context(), "/v3lockpb.Lock/Lock", paddedRequest("\x0a\x01a", 0), new(emptypb.Empty)))
		body := `{"name":"YQ==","value":"` + strings.Repeat("A", 48<<10) + `"}`
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		before := heapBytes()
		for range 50 {
			go p.exchange(ctx, http.MethodPost, "/v3/election/campaign", strings.NewReader(body))
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(5 * time.Second) // the member sums the memory periodically
		// The memory in use includes the clients and their network.
		used, counted := heapBytes()-before, queuedMemory(p.Server)
		if used > counted {
			t.Errorf("the calls use %d KiB, but count %d KiB", used>>10, counted>>10)
		}
	})
}

func TestRequestIsAnsweredBeforeItsStreamEnds(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, method := range []string{"/etcdserverpb.KV/Put", "/etcdserverpb.KV/RangeStream"} {
			stream, err := p.conn.NewStream(ctx, bothWays, method)
			must(t, err)
			must(t, stream.SendMsg(paddedRequest("\x0a\x03key", 200<<10)))
			must(t, stream.RecvMsg(new(emptypb.Empty)))
			awaitRelease(t, p.Server)
		}
	})
}

// Health and reflection need no credentials and no large requests.
func TestStandardServicesRefuseLargeRequests(t *testing.T) {
	t.Parallel()
	conn := dialWithGzip(t, runServer(t, kvtest.NewModel(kv.Limits{}), leaderCluster{}, Config{}, func(*Server) {}))
	for _, method := range []string{
		"/grpc.health.v1.Health/Check",
		"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
	} {
		err := conn.Invoke(t.Context(), method, paddedRequest("", 16<<10), new(emptypb.Empty))
		if !strings.Contains(status.Convert(err).Message(), "too large") {
			t.Errorf("%s: got %v, want a refusal of the size", method, err)
		}
	}
}

func TestStartingMemberRefusesLargeRequests(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	defer NewStarting(Config{Listeners: []net.Listener{l}}).Stop()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	for size, want := range map[int]codes.Code{0: codes.OK, 64 << 10: codes.ResourceExhausted} {
		_, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: strings.Repeat("a", size)}, withGzip)
		if status.Code(err) != want {
			t.Errorf("a name of %d bytes: got %v, want %v", size, err, want)
		}
	}
}
