package etcdapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"iter"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/kv"
)

// withCaller adds the caller to ctx, unless ctx already has one. The caller is
// the user of the token in the metadata, or the common name of the client
// certificate, or anonymous.
//
// The caller is added even while authentication is off on this member, because
// the member that executes the call may already have enabled it. The caller is
// also added if the member seems to have no users, because a wrapper around the
// member may hide them. Only the program that embeds the member makes calls
// without a caller. Such calls have all rights.
func (a *API) withCaller(ctx context.Context) (context.Context, error) {
	if kv.CallerOf(ctx) != nil {
		return ctx, nil
	}
	if a.caps.Auth == nil {
		return kv.WithCaller(ctx, kv.Caller{}), nil
	}
	caller, err := a.caller(ctx)
	if err != nil {
		return ctx, err
	}
	return kv.WithCaller(ctx, caller), nil
}

// caller returns the authenticated user of a request, or an anonymous caller.
func (a *API) caller(ctx context.Context) (kv.Caller, error) {
	// Read the auth revision before identifying the user. If the users change in the meantime, the
	// call has an old auth revision, and the store rejects the call.
	auth := a.caps.Auth.Auth()
	if !auth.Enabled {
		if a.opts.AuthRequired {
			return kv.Caller{}, errAuthRequired
		}
		return a.callerWhileDisabled(ctx)
	}
	if token, ok := tokenOf(ctx); ok {
		return a.tokenCaller(ctx, token)
	}
	if name := certificateName(ctx); name != "" {
		return kv.Caller{User: name, AuthRevision: auth.Revision}, nil
	}
	return kv.Caller{}, nil
}

// callerWhileDisabled returns the caller of a request while authentication is off on this member.
// The cluster may already have enabled authentication, because this member can lag behind. If the
// token may be that new, callerWhileDisabled looks it up, and the lookup brings the member up to
// date.
func (a *API) callerWhileDisabled(ctx context.Context) (kv.Caller, error) {
	token, ok := tokenOf(ctx)
	if !ok || !a.mayBeNewer(token) {
		return kv.Caller{}, nil
	}
	if c, err := a.tokenCaller(ctx, token); err == nil {
		return c, nil
	}
	if a.caps.Auth.Auth().Enabled {
		return a.caller(ctx)
	}
	return kv.Caller{}, nil
}

// errAuthRequired has the code Unavailable, so that clients retry: a new
// cluster soon enables authentication.
var errAuthRequired = kv.Errorf(kv.Unavailable, "authentication is required but not enabled yet; a new cluster enables it after its first election: try again later, or read the log of the member")

// errAuthCannotBeDisabled is the error of AuthDisable if the server requires
// authentication.
var errAuthCannotBeDisabled = kv.Errorf(kv.FailedPrecondition, "authentication is required and stays on; to disable it, restart the members with --env dev")

// tokenOf returns the token in the gRPC metadata of a call. It reads the same metadata
// keys as etcd.
func tokenOf(ctx context.Context) (string, bool) {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if len(values) == 0 {
		values = metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameSwagger)
	}
	if len(values) == 0 {
		return "", false
	}
	const bearer = "Bearer " // case-insensitive: RFC 9110, section 11.1
	if token := values[0]; len(token) > len(bearer) && strings.EqualFold(token[:len(bearer)], bearer) {
		return token[len(bearer):], true
	}
	return values[0], true
}

// gatewayHeader is present in calls from an HTTP gateway. The client
// certificate is then that of the gateway, not of the caller (CVE-2018-16886).
const gatewayHeader = "grpcgateway-accept"

// certificateName returns the common name of the verified client certificate, or "".
func certificateName(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(metadata.ValueFromIncomingContext(ctx, gatewayHeader)) > 0 {
		return ""
	}
	for _, chain := range info.State.VerifiedChains {
		if len(chain) > 0 {
			return chain[0].Subject.CommonName
		}
	}
	return ""
}

// Admit is like [API.Authorize], but ignores client certificates and returns only the error.
func (a *API) Admit(ctx context.Context, authorization []string, need kv.Right) error {
	_, err := a.Authorize(ctx, authorization, nil, need)
	return err
}

// Authorize authenticates an HTTP request, checks the required right, and returns ctx with the
// caller. It uses the token in the Authorization header or, without a token, the client certificate
// in state. state may be nil.
func (a *API) Authorize(ctx context.Context, authorization []string, state *tls.ConnectionState, need kv.Right) (context.Context, error) {
	if a.caps.Auth == nil {
		return kv.WithCaller(ctx, kv.Caller{}), nil
	}
	md := metadata.MD{}
	if len(authorization) > 0 {
		md[rpctypes.TokenFieldNameSwagger] = authorization
	}
	shown := metadata.NewIncomingContext(ctx, md)
	if state != nil {
		shown = peer.NewContext(shown, &peer.Peer{AuthInfo: credentials.TLSInfo{State: *state}})
	}
	caller, err := a.caller(shown)
	if err != nil {
		return ctx, err
	}
	ctx = kv.WithCaller(ctx, caller)
	return ctx, a.caps.Auth.Authorize(ctx, need)
}

func (a *API) authorize(ctx context.Context, need right) (context.Context, error) {
	if need < firstRight {
		return ctx, errMethodWithoutRight
	}
	ctx, err := a.withCaller(ctx)
	if err == nil && a.caps.Auth != nil {
		err = a.caps.Auth.Authorize(ctx, kv.Right(need-firstRight))
	}
	return ctx, toStatus(err)
}

// callerStore adds the authenticated user to the context of each store call. It authenticates again
// for every call, because a user can lose rights during a long stream.
type callerStore struct {
	store kv.Store
	api   *API
}

var _ kv.Store = (*callerStore)(nil)

func (s *callerStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.RangeResult{}, err
	}
	return s.store.Range(ctx, r)
}

func (s *callerStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.TxnResult{}, s.rejection(&t, err)
	}
	return s.store.Txn(ctx, t)
}

// rejection returns the error for a transaction whose caller is not authenticated. As in etcd, this
// is the validation error if the transaction is invalid. Otherwise it is the authentication error,
// which is passed in the argument unknown.
func (s *callerStore) rejection(t *kv.Txn, unknown error) error {
	_, wrong := s.api.opts.Limits.CheckTxn(t)
	return cmp.Or(wrong, unknown)
}

func (s *callerStore) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	return s.store.Compact(ctx, rev)
}

func (s *callerStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, err) }
	}
	return s.store.Watch(ctx, w)
}

func (s *callerStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.store.Grant(ctx, g)
}

func (s *callerStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.store.KeepAlive(ctx, id)
}

func (s *callerStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	return s.store.Revoke(ctx, id)
}

func (s *callerStore) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.store.TimeToLive(ctx, id, keys)
}

func (s *callerStore) Leases(ctx context.Context) (kv.LeasesResult, error) {
	ctx, err := s.api.withCaller(ctx)
	if err != nil {
		return kv.LeasesResult{}, err
	}
	return s.store.Leases(ctx)
}
