package etcdapi

import (
	"context"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// gatewayHeader is present in calls from an HTTP gateway. The client
// certificate is then that of the gateway, not of the caller (CVE-2018-16886).
const gatewayHeader = "grpcgateway-accept"

// GatewayNetwork is the network name of the in-process connection from the JSON gateway to gRPC.
// The server trusts a client address or connection ID in the gRPC metadata only on this connection,
// because other clients could forge these values.
const GatewayNetwork = "bufconn"

// ConnHeader is the gRPC header in which the JSON gateway passes the connection ID ([gate.ConnID])
// of its HTTP client.
const ConnHeader = "x-concord-connection"

// headers describes the client of a gRPC call, and whether that client requires a leader. The data
// comes from the call's headers and connection.
type headers struct {
	gate.Client
	requiresLeader bool
}

type headersKey struct{}

// WithParsedHeaders returns a context that contains the parsed headers of a stream. Calls that use
// this context do not parse the headers again.
func WithParsedHeaders(stream context.Context) context.Context {
	return context.WithValue(withAuthor(stream), headersKey{}, &headers{ClientOf(stream), requiresLeader(stream)})
}

// parsedHeaders returns the request headers that [WithParsedHeaders] has stored in ctx, or nil.
func parsedHeaders(ctx context.Context) *headers {
	h, _ := ctx.Value(headersKey{}).(*headers)
	return h
}

// ClientOf returns the sender of the gRPC call with the context ctx.
func ClientOf(ctx context.Context) gate.Client {
	return gate.Client{Credentials: CredentialsOf(ctx), Origin: OriginOf(ctx)}
}

// CredentialsOf returns the token of a call or, without a token, its client certificate. It reads
// the same metadata keys as etcd.
func CredentialsOf(ctx context.Context) gate.Credentials {
	if h := parsedHeaders(ctx); h != nil {
		return h.Credentials
	}
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if len(values) == 0 {
		values = metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameSwagger)
	}
	if len(values) > 0 {
		return gate.TokenCredentials(values[0])
	}
	p, ok := peer.FromContext(ctx)
	if !ok {
		return gate.Credentials{}
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(metadata.ValueFromIncomingContext(ctx, gatewayHeader)) > 0 {
		return gate.Credentials{}
	}
	return gate.CertificateCredentials(&info.State)
}

// OriginOf returns the client address, connection and API through which the gRPC call with the
// context ctx has arrived. For a call from the JSON gateway, the result describes the original HTTP
// request.
func OriginOf(ctx context.Context) gate.Origin {
	if h := parsedHeaders(ctx); h != nil {
		return h.Origin
	}
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return gate.Origin{}
	}
	// Check whether the call is plain gRPC rather than from the JSON gateway. The gateway's
	// connection has no ID and uses an in-memory network. The network alone is no proof, because an
	// application that embeds Concord can use it too.
	if id := gate.ConnOf(p.LocalAddr); id != 0 || p.Addr.Network() != GatewayNetwork {
		return gate.Origin{Addr: p.Addr, Conn: id, Interface: gate.GRPC}
	}
	from := gate.Origin{Interface: gate.Gateway}
	if v := metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"); len(v) > 0 {
		last := v[len(v)-1]
		from.Addr = gate.TextAddr(strings.TrimSpace(last[strings.LastIndexByte(last, ',')+1:]))
	}
	if v := metadata.ValueFromIncomingContext(ctx, ConnHeader); len(v) == 1 {
		id, _ := strconv.ParseUint(v[0], 10, 64) // 0 is no valid ID
		from.Conn = gate.ConnID(id)
	}
	return from
}

// mayBeOwnClient reports whether a call has the headers of Concord's client. That client sends no
// header of its own: it uses gRPC for Go, without the header that etcd's Go client adds.
func mayBeOwnClient(ctx context.Context) bool {
	if len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0 {
		return false
	}
	software := metadata.ValueFromIncomingContext(ctx, "user-agent")
	return len(software) > 0 && strings.HasPrefix(software[0], "grpc-go/") && !viaGateway(ctx)
}

// viaGateway reports whether a call has the header of the JSON gateway. Unlike [OriginOf], it is no
// proof.
func viaGateway(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, ConnHeader)) > 0
}

// withCaller adds the caller of a gRPC call to its context; see [gate.Gate.Identify].
func (a *API) withCaller(ctx context.Context) (context.Context, error) {
	return a.gate.Identify(ctx, CredentialsOf(ctx))
}

func (a *API) authorize(ctx context.Context, need right) (context.Context, error) {
	if need < firstRight {
		return ctx, errMethodWithoutRight
	}
	// A token that this member does not know yet needs a leader. The result is the context of the
	// whole call, so it must not get a timeout.
	ctx, err := withLeader(ctx, a, policyByHeaders(ctx, leaderOnly), readCall, func(ctx context.Context) (context.Context, error) {
		return a.gate.Authorize(withAuthor(ctx), CredentialsOf(ctx), kv.Right(need-firstRight))
	})
	return ctx, toStatus(err)
}
