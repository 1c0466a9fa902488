package etcdapi

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
)

// unaryCall executes request r and fills resp.
type unaryCall func(ctx context.Context, r, resp lockpb.Message) error

func (a *API) registerLockAndElection(s grpc.ServiceRegistrar) {
	schema := lockpb.New()
	l := lockServer{a}
	a.registerDynamic(s, schema.Lock, map[protoreflect.Name]unaryCall{"Lock": l.lock, "Unlock": l.unlock})
	campaign, observe := schema.Election.Methods().ByName("Campaign"), schema.Election.Methods().ByName("Observe")
	e := electionServer{
		API: a, leaderKey: campaign.Output().Fields().ByName("leader").Message(), leaderResponse: observe.Output(),
	}
	desc := a.describe(schema.Election, map[protoreflect.Name]unaryCall{
		"Campaign": e.campaign, "Proclaim": e.proclaim, "Leader": e.leader, "Resign": e.resignLeader,
	})
	desc.Streams = []grpc.StreamDesc{{
		StreamName: string(observe.Name()), ServerStreams: true,
		Handler: func(_ any, stream grpc.ServerStream) error {
			if err := a.checkLeaderOfStream(stream.Context()); err != nil {
				return err
			}
			r := lockpb.NewMessage(observe.Input())
			if err := stream.RecvMsg(r.Interface()); err != nil {
				return err
			}
			return a.runBlocking(stream.Context(), func(ctx context.Context) error { return e.observe(ctx, r, stream) })
		},
	}}
	s.RegisterService(desc, nil)
}

func (a *API) registerDynamic(s grpc.ServiceRegistrar, d protoreflect.ServiceDescriptor, calls map[protoreflect.Name]unaryCall) {
	s.RegisterService(a.describe(d, calls), nil)
}

// describe returns gRPC's description of a service.
func (a *API) describe(d protoreflect.ServiceDescriptor, calls map[protoreflect.Name]unaryCall) *grpc.ServiceDesc {
	desc := &grpc.ServiceDesc{ServiceName: string(d.FullName()), Metadata: d.ParentFile().Path()}
	for name, call := range calls {
		desc.Methods = append(desc.Methods, a.method(d.Methods().ByName(name), call))
	}
	return desc
}

// method returns gRPC's description of a unary method, with the same handler that
// protoc would generate.
func (a *API) method(m protoreflect.MethodDescriptor, call unaryCall) grpc.MethodDesc {
	run := func(ctx context.Context, r any) (any, error) {
		resp := lockpb.NewMessage(m.Output())
		err := a.runBlocking(ctx, func(ctx context.Context) error {
			return call(ctx, lockpb.Message{Message: r.(proto.Message).ProtoReflect()}, resp)
		})
		if err != nil {
			return nil, err
		}
		return resp.Interface(), nil
	}
	return grpc.MethodDesc{
		MethodName: string(m.Name()),
		Handler: func(srv any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			r := lockpb.NewMessage(m.Input()).Interface()
			if err := decode(r); err != nil {
				return nil, err
			}
			if interceptor == nil {
				return run(ctx, r)
			}
			return interceptor(ctx, r, &grpc.UnaryServerInfo{Server: srv, FullMethod: lockpb.FullMethod(m)}, run)
		},
	}
}

// runBlocking runs a call that may wait for a long time. It cancels the call when this member can
// no longer serve it, for example at shutdown.
func (a *API) runBlocking(ctx context.Context, call func(context.Context) error) error {
	ctx, _, done := a.whileUseful(ctx)
	defer done()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return a.interruption(sessionStatus(ctx, call(ctx)))
}
