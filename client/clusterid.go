package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
)

// clusterCheck verifies that an endpoint belongs to the cluster [Config.ClusterID].
//
// gRPC can silently reconnect to a different server. So the check is a
// [credentials.PerRPCCredentials] hook, which gRPC calls for each request after choosing the
// connection.
type clusterCheck struct {
	endpoint *endpoint
	want     kv.ClusterID
}

// checkedConn records whether the cluster ID was verified on one gRPC connection.
type checkedConn struct {
	credentials.AuthInfo
	verified atomic.Bool
}

// checkedTransport attaches a checkedConn to each gRPC connection, to record whether the cluster ID
// was verified on that connection.
type checkedTransport struct {
	credentials.TransportCredentials
}

func (t checkedTransport) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := t.TransportCredentials.ClientHandshake(ctx, authority, raw)
	return conn, &checkedConn{AuthInfo: info}, err
}

func (t checkedTransport) Clone() credentials.TransportCredentials { return t }

func (clusterCheck) RequireTransportSecurity() bool { return false }

// checkingKey is the context key that marks the calls with which the client requests the cluster
// ID. Such calls skip the check of the cluster ID.
type checkingKey struct{}

// GetRequestMetadata returns an error unless the connection of a call leads to the expected
// cluster.
func (c clusterCheck) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	call, _ := credentials.RequestInfoFromContext(ctx)
	conn, ok := call.AuthInfo.(*checkedConn)
	verified := ok && conn.verified.Load()
	if verified || needsNoClusterCheck(ctx, call.Method) {
		return nil, nil
	}
	if err := c.verify(ctx); err != nil {
		return nil, err
	}
	if !ok || !conn.verified.Load() {
		return nil, status.Error(codes.Unavailable, "the connection was replaced during the check of the cluster ID")
	}
	return nil, nil
}

// needsNoClusterCheck reports whether a call may use a connection whose cluster ID is not verified
// yet. This is allowed for the request that reads the cluster ID, for a login before that request,
// and for the health check.
func needsNoClusterCheck(ctx context.Context, method string) bool {
	if ctx.Value(checkingKey{}) != nil {
		return true
	}
	return method == pb.Auth_Authenticate_FullMethodName || method == healthpb.Health_Check_FullMethodName
}

// verify requests the cluster ID and compares it with c.want. If the IDs are equal, it marks the
// connection that carried the request as verified. The error is a gRPC status.
func (c clusterCheck) verify(ctx context.Context) error {
	ctx = context.WithValue(ctx, checkingKey{}, true)
	var from peer.Peer
	var response interface{ GetHeader() *pb.ResponseHeader }
	conn := c.endpoint.conn.Load()
	response, err := pb.NewMaintenanceClient(conn).Status(ctx, new(pb.StatusRequest), grpc.Peer(&from))
	if err != nil && errors.Is(fromStatus(err), kv.ErrUserEmpty) { // AuthStatus needs no login, but it needs a quorum
		response, err = pb.NewAuthClient(conn).AuthStatus(ctx, new(pb.AuthStatusRequest), grpc.Peer(&from))
	}
	if err != nil && errors.Is(fromStatus(err), kv.ErrInvalidAuthToken) { // another cluster does not know the token
		if got, ok := anonymousClusterID(ctx, conn); ok && got != c.want {
			return c.otherCluster(got)
		}
	}
	switch {
	case err != nil && errors.Is(fromStatus(err), kv.ErrAuthOldRevision): // gRPC permits only some codes here (gRFC A54)
		return rpctypes.ErrGRPCInvalidAuthToken
	case err != nil:
		return err
	}
	if got := kv.ClusterID(response.GetHeader().GetClusterId()); got != c.want {
		return c.otherCluster(got)
	}
	if checked, ok := from.AuthInfo.(*checkedConn); ok {
		checked.verified.Store(true)
	}
	return nil
}

func (c clusterCheck) otherCluster(got kv.ClusterID) error {
	return statusError{error: fmt.Errorf("%w: its cluster ID is %v, not %v", ErrOtherCluster, got, c.want)}
}

// statusError is an error with the gRPC code Unavailable. gRPC returns it unchanged to the caller.
type statusError struct{ error }

func (e statusError) Unwrap() error              { return e.error }
func (e statusError) GRPCStatus() *status.Status { return status.New(codes.Unavailable, e.Error()) }

// anonymousKey marks the context of a call that is sent without a token.
type anonymousKey struct{}

// anonymousClusterID requests the cluster ID without a token. It waits at most one second, because
// the server cannot answer this request while the cluster has no quorum.
func anonymousClusterID(ctx context.Context, conn grpc.ClientConnInterface) (id kv.ClusterID, ok bool) {
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, anonymousKey{}, true), time.Second)
	defer cancel()
	response, err := pb.NewAuthClient(conn).AuthStatus(ctx, new(pb.AuthStatusRequest))
	return kv.ClusterID(response.GetHeader().GetClusterId()), err == nil
}

// checkHTTP makes the transport verify the server's cluster ID for each new HTTP connection.
func (c clusterCheck) checkHTTP(t *http.Transport, timeout time.Duration) {
	checked := func(dial dialFunc) dialFunc {
		return func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, timeout) // the transport removes the deadline of the request
			defer cancel()
			// Verify the cluster ID over a separate gRPC connection to the same address. If a
			// different server has taken over that address since the HTTP connection was opened,
			// the HTTP connection is broken anyway.
			if err := c.verify(ctx); err != nil {
				_ = conn.Close() // it is unused
				if status.Code(err) == codes.Unauthenticated {
					return nil, fromStatus(err)
				}
				return nil, unavailable(status.Convert(err).Message(), classify(fromStatus(err)))
			}
			return conn, nil
		}
	}
	t.DialContext = checked(t.DialContext)
	t.DialTLSContext = checked(t.DialTLSContext)
}

// RespondingCluster returns the ID of the cluster at the current endpoint, or 0 if the endpoint
// does not respond. The call needs no valid credentials.
func (c *Client) RespondingCluster(ctx context.Context) kv.ClusterID {
	id, _ := anonymousClusterID(context.WithValue(ctx, checkingKey{}, true), c.current.Load().conn.Load())
	return id
}
