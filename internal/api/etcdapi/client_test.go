package etcdapi

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// fakeAuthority is an AuthStore with fixed tokens.
type fakeAuthority struct {
	kv.AuthStore
	status kv.AuthStatus
	tokens map[kv.TokenID]kv.Caller
}

func (d *fakeAuthority) Auth() kv.AuthStatus { return d.status }

func (d *fakeAuthority) TokenCaller(_ context.Context, id kv.TokenID) (kv.Caller, error) {
	if c, ok := d.tokens[id]; ok {
		return c, nil
	}
	return kv.Caller{}, kv.ErrInvalidAuthToken
}

// secret is a valid access token, wrongSecret an unknown one, and mistyped is
// malformed.
var (
	secret      = kv.NewSecretToken()
	wrongSecret = kv.NewSecretToken()
	mistyped    = secret[:len(secret)-1] + "~"
)

func newFakeAuthority() *fakeAuthority {
	id, _ := kv.ParseSecretToken(secret)
	return &fakeAuthority{
		status: kv.AuthStatus{Enabled: true, Revision: 9},
		tokens: map[kv.TokenID]kv.Caller{
			sha256.Sum256([]byte("good.12")): {User: "alice", AuthRevision: 4, Token: 3}, id: {User: kv.TokenUser(id, "ci"), Token: id.Mark()},
		},
	}
}

// callContext returns the context of a gRPC call with metadata.
func callContext(ctx context.Context, pairs ...string) context.Context {
	return metadata.NewIncomingContext(ctx, metadata.Pairs(append([]string{
		":authority", "127.0.0.1:2379", "content-type", "application/grpc", "user-agent", "grpc-go/1.82.1",
		"client-api-version", "3.7.5",
	}, pairs...)...))
}

// withCertificate returns the context of a connection with a verified client
// certificate.
func withCertificate(ctx context.Context, name string) context.Context {
	cert := &x509.Certificate{Subject: pkix.Name{CommonName: name}}
	return peer.NewContext(ctx, &peer.Peer{AuthInfo: credentials.TLSInfo{
		State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{}, {cert}}},
	}})
}

func TestCaller(t *testing.T) {
	ctx := t.Context()
	id, _ := kv.ParseSecretToken(secret)
	ci := kv.Caller{User: "token:ci", Token: id.Mark()}
	alice, bob, nobody := kv.Caller{User: "alice", AuthRevision: 4, Token: 3}, kv.Caller{User: "bob", AuthRevision: 9}, kv.Caller{}
	for _, c := range []struct {
		name string
		ctx  context.Context
		off  bool
		want kv.Caller
		err  error
	}{
		{"nothing", ctx, false, nobody, nil},
		{"no token", callContext(ctx), false, nobody, nil},
		{"token", callContext(ctx, "token", "good.12"), false, alice, nil},
		{"token as bearer", callContext(ctx, "token", "Bearer good.12"), false, alice, nil},
		{"authorization", callContext(ctx, "authorization", "good.12"), false, alice, nil},
		{"authorization as bearer", callContext(ctx, "authorization", "Bearer good.12"), false, alice, nil},
		{"authorization in small letters", callContext(ctx, "authorization", "bearer good.12"), false, alice, nil},
		{"authorization without a token", callContext(ctx, "authorization", "Bearer "), false, nobody, kv.ErrInvalidAuthToken},
		{"access token", callContext(ctx, "token", secret), false, ci, nil},
		{"access token as bearer", callContext(ctx, "authorization", "Bearer "+secret), false, ci, nil},
		{"access token while off", callContext(ctx, "token", secret), true, ci, nil},
		{"unknown access token while off", callContext(ctx, "token", wrongSecret), true, nobody, nil},
		{"mistyped access token while off", callContext(ctx, "token", mistyped), true, nobody, nil},
		{"access token and certificate", withCertificate(callContext(ctx, "token", secret), "bob"), false, ci, nil},
		{"unknown access token", callContext(ctx, "token", wrongSecret), false, nobody, kv.ErrInvalidAuthToken},
		{"unknown access token and certificate", withCertificate(callContext(ctx, "token", wrongSecret), "bob"), false, nobody, kv.ErrInvalidAuthToken},
		{"mistyped access token", callContext(ctx, "token", mistyped), false, nobody, kv.ErrInvalidAuthToken},
		{"half an access token", callContext(ctx, "token", secret[:20]), false, nobody, kv.ErrInvalidAuthToken},
		{"token before authorization", callContext(ctx, "authorization", "bad.1", "token", "good.12"), false, alice, nil},
		{"first token", callContext(ctx, "token", "bad.1", "token", "good.12"), false, nobody, kv.ErrInvalidAuthToken},
		{"wrong token", callContext(ctx, "token", "good.13"), false, nobody, kv.ErrInvalidAuthToken},
		{"empty token", callContext(ctx, "token", ""), false, nobody, kv.ErrInvalidAuthToken},
		{"basic authorization", callContext(ctx, "authorization", "Basic good.12"), false, nobody, kv.ErrInvalidAuthToken},
		{"wrong token while off", callContext(ctx, "token", "good.13"), true, nobody, nil},
		{"token while off", callContext(ctx, "token", "good.12"), true, nobody, nil},
		{"certificate", withCertificate(callContext(ctx), "bob"), false, bob, nil},
		{"certificate while off", withCertificate(callContext(ctx), "bob"), true, nobody, nil},
		{"certificate and token", withCertificate(callContext(ctx, "token", "good.12"), "bob"), false, alice, nil},
		{"certificate and wrong token", withCertificate(callContext(ctx, "token", "x"), "bob"), false, nobody, kv.ErrInvalidAuthToken},
		{"certificate of a gateway", withCertificate(callContext(ctx, "grpcgateway-accept", "*/*"), "bob"), false, nobody, nil},
		{"certificate without name", withCertificate(callContext(ctx), ""), false, nobody, nil},
		{"connection without certificate", peer.NewContext(ctx, &peer.Peer{AuthInfo: credentials.TLSInfo{}}), false, nobody, nil},
		{"another kind of connection", peer.NewContext(ctx, &peer.Peer{}), false, nobody, nil},
	} {
		d := newFakeAuthority()
		d.status.Enabled = !c.off
		a := newAPI(d)
		got, err := a.withCaller(c.ctx)
		if c.err != nil {
			if !errors.Is(err, c.err) {
				t.Errorf("%s: %v, want %v", c.name, err, c.err)
			}
			continue
		}
		if caller := kv.CallerOf(got); err != nil || caller == nil || *caller != c.want {
			t.Errorf("%s: %v, %v; want %v", c.name, caller, err, c.want)
		}
	}
}

// TestCallerIsKept checks that withCaller keeps the caller of a context, and
// that callers are anonymous without users.
func TestCallerIsKept(t *testing.T) {
	a := newAPI(newFakeAuthority())
	eve := kv.Caller{User: "eve", AuthRevision: 2}
	ctx, err := a.withCaller(kv.WithCaller(callContext(t.Context(), "token", "good.12"), eve))
	if c := kv.CallerOf(ctx); err != nil || c == nil || *c != eve {
		t.Error(c, err)
	}
	ctx, err = newAPI(nil).withCaller(callContext(t.Context(), "token", "good.12"))
	if c := kv.CallerOf(ctx); err != nil || c == nil || *c != (kv.Caller{}) {
		t.Errorf("without users the caller is %v, error %v; want an anonymous caller", c, err)
	}
}

func TestUnknownRightIsRejected(t *testing.T) {
	a := newAPI(newFakeAuthority())
	for _, r := range []right{0, public, checkedByStore} {
		if _, err := a.authorize(callContext(t.Context(), "token", "good.12"), r); !errors.Is(err, errMethodWithoutRight) {
			t.Errorf("right %d: %v", r, err)
		}
	}
}

// TestAccessTokenAsPassword checks that an access token is accepted as a
// password, with any user name.
func TestAccessTokenAsPassword(t *testing.T) {
	for _, c := range []struct {
		password string
		off      bool
		want     error
	}{
		{secret, false, nil},
		{secret, true, rpctypes.ErrGRPCAuthNotEnabled},
		{wrongSecret, false, rpctypes.ErrGRPCAuthFailed},
		{mistyped, false, rpctypes.ErrGRPCAuthFailed}, // not a valid access token, so it is checked as a password
	} {
		d := newFakeAuthority()
		d.status.Enabled = !c.off
		api := newAPI(d)
		r, err := (&authServer{API: api}).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "anybody", Password: c.password})
		if status.Code(err) != status.Code(c.want) || rpctypes.ErrorDesc(err) != rpctypes.ErrorDesc(c.want) || err == nil && r.Token != c.password {
			t.Errorf("%v %v, want %v", r, err, c.want)
		}
		if err != nil && strings.Contains(err.Error(), c.password) {
			t.Errorf("the error contains the secret: %v", err)
		}
	}
}

// fixedStatusCluster is a cluster without members.
type fixedStatusCluster struct{ kv.Cluster }

func (fixedStatusCluster) Status() kv.Status { return kv.Status{Applied: 100} }

func (d *fakeAuthority) AuthStatus(context.Context) (kv.AuthStatus, error) { return d.status, nil }

func (d *fakeAuthority) CheckPassword(context.Context, string, string) (uint64, error) {
	return 0, kv.ErrAuthFailed
}

func (d *fakeAuthority) Authorize(context.Context, kv.Right) error { return nil }

func newAPI(auth kv.AuthStore) *API {
	return New(gate.New(nil, gate.Config{Cluster: fixedStatusCluster{}, Capabilities: kv.Capabilities{Auth: auth}}), Options{})
}

type gatewayAddr struct{}

func (gatewayAddr) Network() string { return GatewayNetwork }
func (gatewayAddr) String() string  { return GatewayNetwork }

// localAddr is the local address of the client connection with the ID 7.
type localAddr struct{ net.Addr }

func (localAddr) ConnID() gate.ConnID { return 7 }

// Only the JSON gateway may report the address and the connection of its client.
func TestOrigin(t *testing.T) {
	ctx := callContext(t.Context(), "x-forwarded-for", "1.2.3.4, 10.0.0.9", ConnHeader, "3")
	tcp := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 7}
	for name, c := range map[string]struct {
		peer peer.Peer
		want gate.Origin
	}{
		"TCP":     {peer.Peer{Addr: tcp, LocalAddr: localAddr{}}, gate.Origin{Addr: tcp, Conn: 7, Interface: gate.GRPC}},
		"bufconn": {peer.Peer{Addr: gatewayAddr{}, LocalAddr: localAddr{}}, gate.Origin{Addr: gatewayAddr{}, Conn: 7, Interface: gate.GRPC}},
		"gateway": {peer.Peer{Addr: gatewayAddr{}}, gate.Origin{Addr: gate.TextAddr("10.0.0.9"), Conn: 3, Interface: gate.Gateway}},
	} {
		if got := OriginOf(peer.NewContext(ctx, &c.peer)); got != c.want {
			t.Errorf("%s: the origin is %+v, want %+v", name, got, c.want)
		}
	}
}

// Each Put, Range and Txn passes the gate, so this step must allocate only the context with the
// caller.
func TestGateAllocations(t *testing.T) {
	off := newFakeAuthority()
	off.status.Enabled = false
	a := newAPI(off)
	ctx := peer.NewContext(callContext(t.Context()), &peer.Peer{Addr: new(net.TCPAddr), LocalAddr: localAddr{}, AuthInfo: credentials.TLSInfo{}})
	want := testing.AllocsPerRun(100, func() { lastContext = kv.WithCaller(ctx, kv.Caller{}) })
	got := testing.AllocsPerRun(100, func() {
		memory := a.resultMemory(ctx)
		_ = memory.Reserve(100)
		lastContext, _ = a.withCaller(ctx)
	})
	if got > want {
		t.Errorf("%v allocations per call, want %v", got, want)
	}
}

// lastContext prevents the compiler from removing allocations.
var lastContext context.Context
