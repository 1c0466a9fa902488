package grpcresolver

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// startServer starts and registers a gRPC server, and returns its address.
func startServer(t *testing.T, s kv.Store, tag string, opts ...grpc.ServerOption) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(opts...)
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	in := service.Instance{Service: "web", Address: "127.0.0.1", Port: l.Addr().(*net.TCPAddr).Port, Tags: []string{tag}}
	if _, err := service.Put(t.Context(), s, in, time.Hour); err != nil {
		t.Fatal(err)
	}
	return l.Addr().String()
}

func dial(t *testing.T, s kv.Store, target string, opts ...grpc.DialOption) healthpb.HealthClient {
	t.Helper()
	opts = append(opts, grpc.WithResolvers(New(s)), grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient(target, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return healthpb.NewHealthClient(conn)
}

// awaitServers calls until a series of calls reaches exactly the given servers.
func awaitServers(t *testing.T, c healthpb.HealthClient, want ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for got := map[string]bool{}; len(got) != len(want) || !got[want[0]] || !got[want[len(want)-1]]; {
		last := got
		got = map[string]bool{}
		for range 10 {
			var p peer.Peer
			if _, err := c.Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Peer(&p), grpc.WaitForReady(true)); err != nil {
				t.Fatalf("the calls reached %v, want %v: %v", last, want, err)
			}
			got[p.Addr.String()] = true
		}
	}
}

func TestResolver(t *testing.T) {
	s := concordtest.Start(t, 1).Node(0)
	all, tagged := dial(t, s, "concord:///web"), dial(t, s, "concord:///web?tag=v2")
	first := startServer(t, s, "v1")
	awaitServers(t, all, first)
	second := startServer(t, s, "v2")
	awaitServers(t, all, first, second)
	awaitServers(t, tagged, second)
	if err := service.Deregister(t.Context(), s, "web", first); err != nil {
		t.Fatal(err)
	}
	awaitServers(t, all, second)

	for target, want := range map[string]string{"concord://web": "three slashes", "concord:///a.b": "invalid service name", "concord:///web?tags=a": "the only parameter"} {
		if _, err := dial(t, s, target).Check(t.Context(), &healthpb.HealthCheckRequest{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want %q", target, err, want)
		}
	}
}

func TestWithoutQuorum(t *testing.T) {
	c := concordtest.Start(t, 3)
	leader := c.Leader()
	addr := startServer(t, c.Node(leader), "v1")
	c.Kill((leader + 1) % 3)
	c.Kill((leader + 2) % 3)
	awaitServers(t, dial(t, c.Node(leader), "concord:///web"), addr)
}

// unreachable is a store whose members do not respond.
type unreachable struct{ kv.Store }

func (unreachable) Range(context.Context, kv.Range) (kv.RangeResult, error) {
	return kv.RangeResult{}, kv.ErrTimeout
}

func TestWithoutMembers(t *testing.T) { synctest.Test(t, testWithoutMembers) }

func testWithoutMembers(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := dial(t, unreachable{}, "concord:///web").Check(ctx, &healthpb.HealthCheckRequest{})
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "no member") {
		t.Errorf("got %v, want an error with the reason", err)
	}
}

func TestOwnServiceConfig(t *testing.T) {
	testRetryPolicy(t, "")
	testRetryPolicy(t, `"loadBalancingPolicy": "pick_first",`)
	testRetryPolicy(t, `"loadBalancingConfig": [{"round_robin": {}}],`, grpc.WithDisableServiceConfig())
}

func testRetryPolicy(t *testing.T, balancing string, opts ...grpc.DialOption) {
	s := concordtest.Start(t, 1).Node(0)
	var calls atomic.Int64
	startServer(t, s, "v1", grpc.UnaryInterceptor(func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, h grpc.UnaryHandler) (any, error) {
		if calls.Add(1) == 1 {
			return nil, status.Error(codes.Unavailable, "try again")
		}
		return h(ctx, r)
	}))
	c := dial(t, s, "concord:///web", append(opts, grpc.WithDefaultServiceConfig(`{`+balancing+`
		"methodConfig": [{"name": [{}], "retryPolicy": {
			"maxAttempts": 2, "initialBackoff": "0.01s", "maxBackoff": "0.01s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]
		}}]}`))...)
	if _, err := c.Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true)); err != nil || calls.Load() != 2 {
		t.Errorf("got %v after %d attempts, want a success after 2", err, calls.Load())
	}
}

// TestWeights is the last test, because the registration of the policy cannot be undone.
func TestWeights(t *testing.T) {
	UseWeights()
	s := concordtest.Start(t, 1).Node(0)
	light, heavy := startServer(t, s, "v1"), startServer(t, s, "v1")
	in := service.Instance{Service: "web", Address: "127.0.0.1", Port: int(netip.MustParseAddrPort(heavy).Port()), Weight: 4}
	if _, err := service.Put(t.Context(), s, in, time.Hour); err != nil {
		t.Fatal(err)
	}
	c := dial(t, s, "concord:///web")
	awaitServers(t, c, light, heavy)
	calls := map[string]int{}
	for range 1000 {
		var p peer.Peer
		if _, err := c.Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.Peer(&p)); err != nil {
			t.Fatal(err)
		}
		calls[p.Addr.String()]++
	}
	if calls[light] < 100 || calls[light] > 300 { // eight standard deviations
		t.Errorf("the instance with the weight 1 of 5 has received %d of 1000 calls", calls[light])
	}
}
