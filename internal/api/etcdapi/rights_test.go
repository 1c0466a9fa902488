package etcdapi

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
)

// TestRightsTable checks that the table contains exactly the methods that exist.
func TestRightsTable(t *testing.T) {
	s := grpc.NewServer()
	api := newAPI(nil)
	api.Register(s)
	healthpb.RegisterHealthServer(api.CheckRights(s), health.NewServer())
	reflection.Register(s)
	if missing := MethodsWithoutRight(s.GetServiceInfo()); len(missing) > 0 {
		t.Errorf("methods without a right: %v", missing)
	}
	methods := map[string]bool{}
	for service, info := range s.GetServiceInfo() {
		for _, m := range info.Methods {
			methods["/"+service+"/"+m.Name] = true
		}
	}
	for name := range rights {
		if !methods[name] {
			t.Errorf("%s is in the table, but is not a method", name)
		}
	}
	for name := range requestRights {
		if rights[name] < firstRight {
			t.Errorf("%s is in requestRights, but needs no right in the table", name)
		}
	}
}

// unknownService is a service that is not in the table.
type unknownService struct{}

func TestMethodsWithoutRight(t *testing.T) {
	s := grpc.NewServer()
	api := newAPI(nil)
	entered := false
	api.CheckRights(s).RegisterService(&grpc.ServiceDesc{
		ServiceName: "x.Y", HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{{MethodName: "Z"}},
		Streams: []grpc.StreamDesc{{StreamName: "S", Handler: func(any, grpc.ServerStream) error { entered = true; return nil }}},
	}, unknownService{})
	if got := MethodsWithoutRight(s.GetServiceInfo()); len(got) != 2 || got[0] != "/x.Y/S" || got[1] != "/x.Y/Z" {
		t.Errorf("%v", got)
	}
	desc := grpc.StreamDesc{StreamName: "S", Handler: func(any, grpc.ServerStream) error { entered = true; return nil }}
	api.checkStream("x.Y", &desc)
	if err := desc.Handler(nil, &authorizedStream{ctx: t.Context()}); err != errMethodWithoutRight || entered {
		t.Errorf("called a method that is not in the table: error %v", err)
	}
	unary := grpc.MethodDesc{MethodName: "Z"}
	api.checkUnary("x.Y", &unary)
	if _, err := unary.Handler(nil, t.Context(), nil, nil); err != errMethodWithoutRight {
		t.Errorf("called a method that is not in the table: error %v", err)
	}
}

// countedStream counts messages, and revokes the token of the caller after some.
type countedStream struct {
	grpc.ServerStream
	ctx   context.Context
	taken int
	door  *fakeAuthority
}

func (s *countedStream) Context() context.Context { return s.ctx }

func (s *countedStream) SendMsg(any) error {
	s.taken++
	if s.taken == recheckEvery+10 {
		clear(s.door.tokens)
	}
	return nil
}

// TestLongStream checks that a stream ends soon after its caller has lost the right.
func TestLongStream(t *testing.T) {
	d := newFakeAuthority()
	api := newAPI(d)
	const many = 10 * recheckEvery
	desc := grpc.StreamDesc{StreamName: "Snapshot", Handler: func(_ any, s grpc.ServerStream) error {
		for range many {
			if err := s.SendMsg(nil); err != nil {
				return err
			}
		}
		return nil
	}}
	api.checkStream("etcdserverpb.Maintenance", &desc)
	stream := &countedStream{ctx: callContext(t.Context(), "token", secret), door: d}
	if err := desc.Handler(nil, stream); rpctypes.ErrorDesc(err) != rpctypes.ErrorDesc(rpctypes.ErrGRPCInvalidAuthToken) || stream.taken >= 2*recheckEvery {
		t.Errorf("the stream ended after %d messages with error %v", stream.taken, err)
	}
	stream = &countedStream{ctx: callContext(t.Context(), "token", "good.12"), door: &fakeAuthority{}}
	d.tokens = newFakeAuthority().tokens
	if desc.Handler(nil, stream) != nil || stream.taken != many {
		t.Errorf("the stream of an authorized caller ended after %d messages", stream.taken)
	}
}
