package server

import (
	"context"
	"fmt"
	"math"
	"path"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionv1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/pages"
	"github.com/concord-kv/concord/kv"
)

// messageSlack is the number of bytes by which gRPC's message size limit exceeds the request
// size limit, as in etcd. A request whose size is between these limits reaches the API, which
// rejects it with "request is too large".
const messageSlack = 512 << 10

// receiveBytes returns the maximum size of a gRPC message that the server accepts from a client.
func (s *Server) receiveBytes() int64 {
	return min(s.cfg.Limits.RequestBytes+messageSlack, math.MaxInt32)
}

// streamWorkers is the number of goroutines that gRPC reuses for calls. If all are in use, a call
// gets a new goroutine. See design decision 9 in docs/contributing/adr.
const streamWorkers, gatewayWorkers = 256, 32

// readBufferBytes returns the size of the buffer that gRPC keeps for each connection. It saves
// system calls, but TLS has a buffer of its own.
func (s *Server) readBufferBytes() int {
	if s.cfg.TLS != nil {
		return 4 << 10
	}
	return 32 << 10
}

func (s *Server) setUpGRPC() {
	api := etcdapi.New(s.gate, etcdapi.Options{
		MinLeaseTTL: s.cfg.Etcd.MinLeaseTTL, Progress: s.cfg.Etcd.WatchProgress, ClientScheme: s.scheme(), PeerScheme: s.peerScheme(),
		RequestTimeout: s.cfg.Etcd.RequestTimeout, AcceptsBatches: grpcwire.AcceptsBatches, Logger: s.cfg.Logger,
	})
	codec := grpcwire.NewCodec(s.cfg.Limits.Ops, api.ReleaseFunc)
	common := []grpc.ServerOption{
		grpc.Creds(conn.Credentials{}),
		grpc.ForceServerCodecV2(codec),
		grpc.StaticStreamWindowSize(grpcwire.StreamWindow),
		grpc.StaticConnWindowSize(grpcwire.ConnWindow),
		grpc.WaitForHandlers(true),
		grpc.MaxRecvMsgSize(int(s.receiveBytes())),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.MaxHeaderListSize(conn.HeaderBytes),
	}
	s.gatewayGRPC = grpc.NewServer(append(common, grpc.NumStreamWorkers(gatewayWorkers))...)
	s.grpc = grpc.NewServer(append(common,
		grpcwire.KeepCompressed(),
		grpc.UnknownServiceHandler(s.refuseUnknownMethod),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ReadBufferSize(s.readBufferBytes()),
		grpc.MaxConcurrentStreams(s.cfg.Streams),
		grpc.ConnectionTimeout(s.cfg.Handshake),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: s.cfg.KeepAlive.MinTime, PermitWithoutStream: !s.cfg.KeepAlive.OnlyWithCalls,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: s.cfg.KeepAlive.Interval, Timeout: s.cfg.KeepAlive.Timeout}),
	)...)
	receiver := grpcwire.Receiver{Codec: codec, MaxBytes: s.receiveBytes(), CheckCaller: s.checkCaller, Limits: s.limits}
	var all grpc.ServiceRegistrar = registrars{receiver.Registrar(s.grpc), s.gatewayGRPC}
	if s.cfg.Streams >= kvstream.MinStreams {
		all = kvstream.Add(s.gate.Stopping(), all, codec, s.limits)
	}
	if s.cfg.Tracing != nil {
		all = s.cfg.Tracing.Registrar(all)
	}
	all = s.limits.LimitCalls(pages.CountCalls(all, s.metrics))
	all = grpcwrap.Wrap(all, s.guardUnary, s.guardStream)
	api.Register(all)
	s.health = pages.NewHealthService(s.ready)
	healthpb.RegisterHealthServer(api.CheckRights(all), s.health)
	// The services Lock and Election are not in protobuf's global registry; lockpb describes them.
	options := reflection.ServerOptions{Services: s.grpc, DescriptorResolver: lockpb.New()}
	reflectionv1.RegisterServerReflectionServer(all, reflection.NewServerV1(options))
	reflectionv1alpha.RegisterServerReflectionServer(all, reflection.NewServer(options)) //nolint:staticcheck // etcd's clients use it
	s.services = s.grpc.GetServiceInfo()
	s.health.AddServices(s.services)
}

// refuseUnknownMethod counts the call for the doctor, and returns the status that gRPC would.
func (s *Server) refuseUnknownMethod(_ any, stream grpc.ServerStream) error {
	name, _ := grpc.MethodFromServerStream(stream)
	service, method := path.Split(name)
	service = strings.Trim(service, "/")
	if service != extension.KVStream { // clients try it, and work without it
		s.limits.Failed(etcdapi.ClientOf(stream.Context()), &diagnosis.Refusal{
			Reason: "UNKNOWN_METHOD", Kind: kinds.StrayRequests,
			Cause: fmt.Sprintf("the member does not serve the gRPC method %.100q", name),
			Next:  "if the program does not work, correct its address or its proxy; health checks use /grpc.health.v1.Health/Check",
		})
	}
	if _, isKnown := s.services[service]; isKnown {
		return status.Errorf(codes.Unimplemented, "unknown method %v for service %v", method, service)
	}
	return status.Errorf(codes.Unimplemented, "unknown service %v", service)
}

// registrars registers each service with several servers.
type registrars []grpc.ServiceRegistrar

func (all registrars) RegisterService(desc *grpc.ServiceDesc, impl any) {
	for _, s := range all {
		s.RegisterService(desc, impl)
	}
}

// stopGRPC stops both servers at once, because a call of one can wait for memory of the other.
func (s *Server) stopGRPC() {
	var stopping sync.WaitGroup
	stopping.Go(s.grpc.Stop)
	stopping.Go(s.gatewayGRPC.Stop)
	stopping.Wait()
}

// checkCaller returns a gRPC status if a call lacks the credentials that the member requires.
func (s *Server) checkCaller(ctx context.Context) error {
	if !s.authEnabled() {
		return nil
	}
	if _, err := s.gate.Authorize(ctx, etcdapi.CredentialsOf(ctx), kv.AnyUser); err != nil {
		return etcdapi.StatusOf(err)
	}
	return nil
}

func (s *Server) limitQueues(stream grpc.ServerStream) grpc.ServerStream {
	if s.gateway != nil {
		stream = s.gateway.LimitQueues(stream)
	}
	return grpcwire.LimitQueues(stream)
}
