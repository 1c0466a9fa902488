package server_test

import (
	"context"
	"crypto/tls"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// TestAuthRequired checks a member that requires authentication. Until it is
// on, all clients get only health and version, with any credentials. Afterwards
// root may do everything except disable it.
func TestAuthRequired(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	if err := node.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	addrs, stop := start(t, node, node, server.Config{Addrs: []string{"127.0.0.1:0"}, Auth: server.AuthConfig{Required: true}})
	defer stop()
	secret := kv.NewSecretToken()
	conn := dial(t, addrs[0].String(), insecure.NewCredentials())
	root := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+secret)
	calls := callsByName(conn)
	for name, call := range calls {
		for _, ctx := range []context.Context{t.Context(), root} {
			if err := call(ctx); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "authentication is required") {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	checkPagesWithoutLogin(t, "http://"+addrs[0].String(), 0)
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		t.Fatal(err)
	}
	if done, err := node.Bootstrap(t.Context(), id); !done || err != nil {
		t.Fatal(done, err)
	}
	checkPagesWithoutLogin(t, "http://"+addrs[0].String(), 1)
	for name, call := range calls {
		err := call(root)
		if name == "enable" { // needs a user called root
			continue
		}
		if err != nil {
			t.Errorf("%s as root: %v", name, err)
		}
		if err := call(t.Context()); err == nil && name != "auth" {
			t.Errorf("%s without credentials succeeded", name)
		}
	}
	for who, ctx := range map[string]context.Context{"root": root, "anonymous client": t.Context()} {
		_, err := pb.NewAuthClient(conn).AuthDisable(ctx, &pb.AuthDisableRequest{})
		if want := who == "root"; err == nil || strings.Contains(err.Error(), "stays on") != want {
			t.Errorf("AuthDisable by %s: error %v", who, err)
		}
	}
	if !node.Auth().Enabled {
		t.Error("authentication is off, want on")
	}
	if _, err := server.New(kvtest.NewModel(kv.Limits{}), new(testCluster), server.Config{Addrs: []string{"127.0.0.1:0"}, Auth: server.AuthConfig{Required: true}}); err == nil {
		t.Error("New accepted AuthConfig.Required for a store without users")
	}
}

// checkPagesWithoutLogin requests pages without credentials, before
// authentication is on (when is 0) or after (when is 1).
func checkPagesWithoutLogin(t *testing.T, at string, when int) {
	t.Helper()
	for path, want := range map[string][2]int{
		"/health": {200, 200}, "/version": {200, 200}, "/readyz": {503, 200}, "/livez": {200, 200},
		"/v1/cluster/status": {503, 401}, "/debug/vars": {503, 401},
	} {
		if resp, text := do(t, &http.Transport{}, newRequest(t, "GET", at+path, "")); resp.StatusCode != want[when] {
			t.Errorf("%s: %s %s", path, resp.Status, text)
		}
	}
}

// callsByName returns calls that need no right, the right of any user, or root.
func callsByName(conn *grpc.ClientConn) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"range": func(ctx context.Context) error {
			_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
			return err
		},
		"put": func(ctx context.Context) error {
			_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a")})
			return err
		},
		"grant": func(ctx context.Context) error {
			_, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 9})
			return err
		},
		"status": func(ctx context.Context) error {
			_, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
			return err
		},
		"members": func(ctx context.Context) error {
			_, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
			return err
		},
		"user": func(ctx context.Context) error {
			_, err := pb.NewAuthClient(conn).UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root"})
			return err
		},
		"enable": func(ctx context.Context) error {
			_, err := pb.NewAuthClient(conn).AuthEnable(ctx, &pb.AuthEnableRequest{})
			return err
		},
		"auth": func(ctx context.Context) error {
			_, err := pb.NewAuthClient(conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
			return err
		},
		"backup": func(ctx context.Context) error {
			stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		},
		"watch": func(ctx context.Context) error {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			if err == nil {
				err = send(stream, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}})
			}
			if err != nil {
				return err
			}
			r, err := stream.Recv()
			if err == nil && r.Canceled {
				err = status.Error(codes.Unavailable, r.CancelReason)
			}
			return err
		},
	}
}

// TestALPNPrefersHTTP1 checks that clients that offer HTTP/2 and HTTP/1.1, such as curl and
// Prometheus, receive pages. This must also work with GetConfigForClient.
func TestALPNPrefersHTTP1(t *testing.T) {
	t.Parallel()
	cert, pool := certstest.New(t, "test")
	fixed := &tls.Config{Certificates: []tls.Certificate{cert}}
	followed := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"h2", "http/1.1"}}, nil
	}}
	for name, secure := range map[string]*tls.Config{"fixed": fixed, "followed": followed} {
		cluster := new(testCluster)
		cluster.leader.Store(1)
		addrs, stop := start(t, kvtest.NewModel(kv.Limits{}), cluster, server.Config{Addrs: []string{"127.0.0.1:0"}, TLS: secure})
		trusting := &tls.Config{RootCAs: pool}
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: trusting.Clone(), ForceAttemptHTTP2: true, DisableKeepAlives: true}}
		if got := page(web, "https://"+addrs[0].String()+"/health"); got != 200 {
			t.Errorf("%s: /health is %d", name, got)
		}
		if !grpcServed(t, addrs[0].String(), true, trusting) {
			t.Errorf("%s: gRPC is not served", name)
		}
		stop()
	}
}
