//go:build unix

package tracing

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/observe"
)

// BenchmarkSampledPut records the eight spans of a sampled put and sends them to a collector
// that discards them. It reports the CPU time of the tracer and of the collector.
func BenchmarkSampledPut(b *testing.B) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	collector := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(new(emptypb.Empty)); err != nil {
			return err
		}
		return stream.SendMsg(new(emptypb.Empty))
	}))
	go func() { _ = collector.Serve(l) }()
	defer collector.Stop()
	const puts = 64 // their spans fill a batch
	b.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "1000000")
	tracer, err := New(b.Context(), Config{Endpoint: "http://" + l.Addr().String(), Sample: 1, Member: "n1", Version: "1.2.3"})
	if err != nil {
		b.Fatal(err)
	}
	observer := tracer.Observer()
	method := grpc.MethodDesc{MethodName: "Put", Handler: func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		start, of := time.Now(), observe.TraceOf(ctx)
		observer.Proposal(observe.Proposal{Trace: of, Member: 1 << 60, Role: "leader", Index: 1000, Term: 3, Start: start, Phases: observe.Phases{Logged: 1000, Committed: 1001, Applied: 1002}})
		observer.Traced(observe.API{Trace: of, Op: observe.OpPut, Result: "ok", Start: start, Duration: 1000, Keys: 1, Bytes: 264, Revision: 1000, Phases: observe.Phases{Queued: 1, Logged: 2, Committed: 3, Applied: 4, Answered: 1000}})
		return nil, nil
	}}
	tracer.unary("etcdserverpb.KV", &method)
	put := method.Handler
	before := processorTime(b)
	for b.Loop() {
		for range puts {
			_, _ = put(nil, b.Context(), nil, nil)
		}
	}
	if err := tracer.Shutdown(context.Background()); err != nil {
		b.Error(err)
	}
	b.ReportMetric(float64(processorTime(b)-before)/float64(b.N*puts), "cpu-ns/put")
}

// processorTime returns the CPU time of the process.
func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
