package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"expvar"
	"fmt"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/flat"
	"github.com/concord-kv/concord/internal/api/handlers"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
)

// countCalls returns a registrar that registers services with g and counts all calls to them,
// including rejected ones.
func (s *Server) countCalls(g grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return handlers.Wrap(g, s.countUnary, s.countStream)
}

func (s *Server) countUnary(service string, m *grpc.MethodDesc) {
	handle, c := m.Handler, s.metrics.AddMethod(service, m.MethodName, "unary")
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		began := c.Begin()
		resp, err := handle(srv, ctx, decode, by)
		c.End(began, codeOf(err))
		return resp, err
	}
}

func (s *Server) countStream(service string, m *grpc.StreamDesc) {
	handle, c := m.Handler, s.metrics.AddMethod(service, m.StreamName, streamKind(*m))
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		began := c.Begin()
		err := handle(srv, countedStream{stream, c})
		c.End(began, codeOf(err))
		return err
	}
}

// codeOf returns the status code that gRPC sends for the error of a handler.
func codeOf(err error) codes.Code {
	if err == nil {
		return codes.OK
	}
	if st, ok := status.FromError(err); ok {
		return st.Code()
	}
	return status.FromContextError(err).Code()
}

func streamKind(s grpc.StreamDesc) string {
	switch {
	case s.ClientStreams && s.ServerStreams:
		return "bidi_stream"
	case s.ClientStreams:
		return "client_stream"
	}
	return "server_stream"
}

type countedStream struct {
	grpc.ServerStream
	call *metrics.Method
}

// SendMsg implements [grpc.ServerStream]. It is the last function before gRPC that examines a
// response, so it also sends a [flat.Batch], which gRPC's SendMsg does not accept.
func (s countedStream) SendMsg(m any) (err error) {
	responses := 1
	if batch, ok := m.(*flat.Batch); ok {
		responses, err = batch.Len(), batch.Send(s.Context())
	} else {
		err = s.ServerStream.SendMsg(m)
	}
	if err == nil {
		s.call.Sent(responses)
	}
	return err
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.call.Received()
	}
	return err
}

func (s *Server) newMetrics() *metrics.Metrics {
	source := metrics.Source{Status: s.member.cluster.Status, Server: s.serverMetrics}
	if s.member.caps.Stats != nil {
		source.Member = s.member.caps.Stats.Figures
	}
	return metrics.New(source)
}

// Metrics returns the metrics that the page /metrics serves. With
// HTTPConfig.NoMetrics, the metrics that count events stay 0.
func (s *Server) Metrics() prometheus.Gatherer { return s.metrics }

type healthCounts struct{ good, bad atomic.Uint64 }

func (c *healthCounts) count(ok bool) {
	if ok {
		c.good.Add(1)
	} else {
		c.bad.Add(1)
	}
}

func (s *Server) serverMetrics() metrics.Server {
	authRevision := uint64(1) // etcd's value without users
	if auth := s.member.caps.Auth; auth != nil {
		authRevision = auth.Auth().Revision
	}
	return metrics.Server{
		AuthRevision: authRevision,
		EtcdVersion:  etcdapi.Version, Quota: s.cfg.Etcd.Quota,
		Connections: s.split.connections.Load(), Received: s.split.traffic.received.Load(), Sent: s.split.traffic.sent.Load(),
		Healthy: s.ready.counts.good.Load(), Unhealthy: s.ready.counts.bad.Load(),
		CertificateExpiry: s.certificateExpiry(),
	}
}

// certificateExpiry returns the earliest expiry time of a server certificate, or the zero time
// without TLS.
func (s *Server) certificateExpiry() time.Time {
	first := certificateExpiry(s.cfg.TLS)
	for _, l := range s.listeners {
		if own, ok := l.(*listener); ok {
			if ends := certificateExpiry(own.tls); first.IsZero() || !ends.IsZero() && ends.Before(first) {
				first = ends
			}
		}
	}
	return first
}

// certificateExpiry returns the time at which the default certificate of cfg expires, or the zero
// time without a certificate.
func certificateExpiry(cfg *tls.Config) time.Time {
	if cfg == nil {
		return time.Time{}
	}
	var certificate *tls.Certificate
	if cfg.GetCertificate != nil {
		certificate, _ = cfg.GetCertificate(&tls.ClientHelloInfo{})
	}
	if certificate == nil && len(cfg.Certificates) > 0 {
		certificate = &cfg.Certificates[0]
	}
	if certificate == nil || len(certificate.Certificate) == 0 {
		return time.Time{}
	}
	leaf := certificate.Leaf
	if leaf == nil {
		var err error
		if leaf, err = x509.ParseCertificate(certificate.Certificate[0]); err != nil {
			return time.Time{}
		}
	}
	return leaf.NotAfter
}

// serveVars serves the variables of package expvar in etcd's format. It removes
// secrets from the command line.
func serveVars(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	fmt.Fprint(w, "{\n")
	first := true
	expvar.Do(func(v expvar.KeyValue) {
		if !first {
			fmt.Fprint(w, ",\n")
		}
		first = false
		if v.Key == "cmdline" {
			v.Value = expvar.Func(func() any { return redactSecrets(os.Args) })
		}
		fmt.Fprintf(w, "%q: %s", v.Key, v.Value)
	})
	fmt.Fprint(w, "\n}\n")
}
