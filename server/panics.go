package server

import (
	"context"
	"errors"
	"net/http"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/sys/panics"
)

func (s *Server) guardUnary(service string, m *grpc.MethodDesc) {
	handle, name := m.Handler, "/"+service+"/"+m.MethodName
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (response any, err error) {
		err = s.guardCall(name, func() (err error) {
			response, err = handle(srv, ctx, decode, by)
			return err
		})
		return response, err
	}
}

func (s *Server) guardStream(service string, m *grpc.StreamDesc) {
	handle, name := m.Handler, "/"+service+"/"+m.StreamName
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		return s.guardCall(name, func() error { return handle(srv, stream) })
	}
}

func (s *Server) guardCall(name string, handle func() error) error {
	err := panics.Guard(s.cfg.Logger, name, handle)
	if errors.Is(err, panics.ErrHandler) {
		return etcdapi.StatusOf(err)
	}
	return err
}

// guardHTTP closes the connection after a panic, because a part of the response may have been sent.
func (s *Server) guardHTTP(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			value := recover()
			if value == nil {
				return
			}
			if value != any(http.ErrAbortHandler) {
				panics.Report(s.cfg.Logger, r.Pattern, value)
			}
			panic(http.ErrAbortHandler)
		}()
		next.ServeHTTP(w, r)
	})
}
