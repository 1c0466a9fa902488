// Package grpcwrap wraps the handlers of gRPC services at registration. A gRPC
// interceptor would cost two more allocations per call.
//
// A call passes the wrappers in the order in which their registrars were created. The list for the
// server is in internal/README.md.
package grpcwrap

import (
	"slices"

	"google.golang.org/grpc"
)

// Wrap returns a registrar that lets the caller wrap the handlers of gRPC services before they are
// registered with s. The first callback is called for each unary method, and the second for each
// streaming method. Each receives a copy of the method's description, and may replace its Handler.
func Wrap(
	s grpc.ServiceRegistrar, unary func(service string, m *grpc.MethodDesc), stream func(service string, m *grpc.StreamDesc),
) grpc.ServiceRegistrar {
	return &registrar{s, unary, stream}
}

type registrar struct {
	next   grpc.ServiceRegistrar
	unary  func(service string, m *grpc.MethodDesc)
	stream func(service string, m *grpc.StreamDesc)
}

func (r *registrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	wrapped := *desc
	wrapped.Methods, wrapped.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i := range wrapped.Methods {
		r.unary(desc.ServiceName, &wrapped.Methods[i])
	}
	for i := range wrapped.Streams {
		r.stream(desc.ServiceName, &wrapped.Streams[i])
	}
	r.next.RegisterService(&wrapped, impl)
}
