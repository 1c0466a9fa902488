package tracing

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.opentelemetry.io/otel/trace"
	spans "go.opentelemetry.io/proto/otlp/trace/v1"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/observe"
	"github.com/concord-kv/concord/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newTracer returns a tracer and the collector that receives its spans.
func newTracer(t *testing.T, protocol string, sample float64) (*Tracer, *traceCollector) {
	t.Helper()
	collector := new(traceCollector)
	tracer, err := New(t.Context(), Config{Endpoint: collector.start(t, protocol), Protocol: protocol, Sample: sample, Member: "n1", Version: "1.2.3"})
	if err != nil {
		t.Fatal(err)
	}
	return tracer, collector
}

// startMember starts a cluster of one member. stop stops it and sends all spans.
func startMember(t *testing.T, tracer *Tracer) (addr string, stop func()) {
	t.Helper()
	node, err := concord.Open(t.Context(), t.TempDir(), concord.Observe(tracer.Observer()))
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	s, err := server.New(node, node, server.Config{Addrs: []string{"127.0.0.1:0"}, Tracing: tracer})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := errors.Join(<-done, node.Close(), tracer.Shutdown(context.Background())); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return s.Addrs()[0].String(), stop
}

const parentTraceID, parentSpanID = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"

// parentHeader returns a traceparent header. The flags are "01" for a sampled call and "00"
// for an unsampled call.
func parentHeader(flags string) string {
	return "00-" + parentTraceID + "-" + parentSpanID + "-" + flags
}

// checkParent checks that a span is a child of the span in parentHeader.
func checkParent(t *testing.T, s *spans.Span) {
	t.Helper()
	if got := hex.EncodeToString(s.TraceId); got != parentTraceID {
		t.Errorf("trace ID of %s: got %s, want %s", s.Name, got, parentTraceID)
	}
	if got := hex.EncodeToString(s.ParentSpanId); got != parentSpanID {
		t.Errorf("parent of %s: got %s, want %s", s.Name, got, parentSpanID)
	}
}

// TestPut checks the spans of a sampled put with each protocol. The spans must not contain
// the key or the value, and unsampled puts must have no spans.
func TestPut(t *testing.T) {
	for _, protocol := range []string{"grpc", "http"} {
		t.Run(protocol, func(t *testing.T) {
			tracer, collector := newTracer(t, protocol, 0)
			addr, stop := startMember(t, tracer)
			conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			client := etcdserverpb.NewKVClient(conn)
			put := &etcdserverpb.PutRequest{Key: []byte("hidden-key"), Value: []byte("hidden-value")}
			for _, ctx := range []context.Context{
				metadata.AppendToOutgoingContext(t.Context(), traceParent, parentHeader("00")),
				metadata.AppendToOutgoingContext(t.Context(), traceParent, parentHeader("01")),
				t.Context(), // not sampled, because Config.Sample is 0
			} {
				if _, err := client.Put(ctx, put); err != nil {
					t.Fatal(err)
				}
			}
			stop()
			call := collector.one(t, "etcdserverpb.KV/Put")
			checkParent(t, call)
			if got := collector.childNames(t, call); !slices.Contains(got, "api.put") {
				t.Errorf("children of the call: got %q, want api.put among them", got)
			}
			if diff := cmp.Diff([]string{"queue", "answer"}, collector.childNames(t, collector.one(t, "api.put"))); diff != "" {
				t.Errorf("children of api.put (-want +got):\n%s", diff)
			}
			if got := collector.childNames(t, collector.one(t, "operation.replicated")); len(got) == 0 || got[len(got)-1] != "apply" {
				t.Errorf("children of operation.replicated: got %q, want apply as the last one", got)
			}
			if bytes.Contains(collector.requests.Bytes(), []byte("hidden")) {
				t.Error("the spans contain the key or the value; want neither")
			}
		})
	}
}

// TestHTTP checks the spans of the JSON gateway and of the HTTP API.
func TestHTTP(t *testing.T) {
	tracer, collector := newTracer(t, "grpc", 1)
	addr, stop := startMember(t, tracer)
	client := new(http.Client)
	for _, c := range []struct{ method, path, body, flags string }{
		{http.MethodPost, "/v3/kv/put", `{"key":"YQ==","value":"YQ=="}`, "01"},
		{http.MethodPost, "/v3/kv/put", `{"key":"YQ==","value":"YQ=="}`, "00"},
		{http.MethodGet, "/v1/cluster/status", "", "01"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+addr+c.path, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Traceparent", parentHeader(c.flags))
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("status of %s: got %d, want %d", c.path, resp.StatusCode, http.StatusOK)
		}
	}
	client.CloseIdleConnections()
	stop()
	gateway := collector.one(t, "POST /v3")
	checkParent(t, gateway)
	if diff := cmp.Diff([]string{"etcdserverpb.KV/Put"}, collector.childNames(t, gateway)); diff != "" {
		t.Errorf("children of the gateway's span (-want +got):\n%s", diff)
	}
	collector.one(t, "etcdserverpb.KV/Put")
	checkParent(t, collector.one(t, "GET /v1/cluster/status"))
}

// TestProposal records a write of another member. The traces of other tracing systems are
// ignored.
func TestProposal(t *testing.T) {
	tracer, collector := newTracer(t, "grpc", 0)
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(traceParent, parentHeader("01")))
	start, o := time.Now(), tracer.Observer()
	o.Proposal(observe.Proposal{
		Trace: pack(grpcParent(ctx)), Member: 0xa1, Role: "follower", Index: 7, Term: 2, Start: start,
		Phases: observe.Phases{Logged: 2000, Committed: 3000, Applied: 4000},
	})
	o.Proposal(observe.Proposal{Trace: observe.NewTrace([]byte("another tracing system")), Start: start})
	if err := tracer.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	part := collector.one(t, "operation.replicated")
	checkParent(t, part)
	for name, want := range map[string]string{"concord.member": "a1", "concord.role": "follower"} {
		if got := stringAttribute(part, name); got != want {
			t.Errorf("attribute %s: got %q, want %q", name, got, want)
		}
	}
	if got, want := part.EndTimeUnixNano, uint64(start.UnixNano()+4000); got != want {
		t.Errorf("end of the span: got %d, want %d", got, want)
	}
	if diff := cmp.Diff([]string{"log", "replicate", "apply"}, collector.childNames(t, part)); diff != "" {
		t.Errorf("phases (-want +got):\n%s", diff)
	}
	if got := len(collector.spans); got != 4 {
		t.Errorf("spans: got %d, want 4", got)
	}
}

func TestSampling(t *testing.T) {
	for _, c := range []struct {
		sample       float64
		sampler, arg string
		want         sampling
		wantErr      bool
	}{
		{sample: 0.5, sampler: "always_on", want: sampling{ratio: 0.5}},
		{sample: -1, want: sampling{ratio: DefaultSample}},
		{sample: -1, arg: "0.25", want: sampling{ratio: 0.25}},
		{sample: -1, sampler: "always_on", want: sampling{ratio: 1, ignoreParent: true}},
		{sample: -1, sampler: "always_off", want: sampling{ignoreParent: true}},
		{sample: -1, sampler: "traceidratio", arg: "0.5", want: sampling{ratio: 0.5, ignoreParent: true}},
		{sample: -1, sampler: "parentbased_always_on", want: sampling{ratio: 1}},
		{sample: -1, sampler: "parentbased_always_off"},
		{sample: -1, sampler: "jaeger_remote", want: sampling{ratio: DefaultSample}},
		{sample: -1, arg: "many", want: sampling{ratio: DefaultSample}},
		{sample: -1, arg: "NaN", want: sampling{ratio: DefaultSample}},
		{sample: 1.5, wantErr: true},
	} {
		t.Setenv("OTEL_TRACES_SAMPLER", c.sampler)
		t.Setenv("OTEL_TRACES_SAMPLER_ARG", c.arg)
		cfg := Config{Sample: c.sample}
		if err := cfg.Check(); (err != nil) != c.wantErr {
			t.Errorf("Check with %+v: got error %v, want an error: %v", c, err, c.wantErr)
		}
		if c.wantErr {
			continue
		}
		if got := cfg.sampling(); got != c.want {
			t.Errorf("sampling with %+v: got %+v, want %+v", c, got, c.want)
		}
	}
}

func TestShouldSample(t *testing.T) {
	const requests = 10_000
	sampled := 0
	tracer := &Tracer{threshold: 1 << 62} // 50 %
	for range requests {
		if tracer.shouldSample(trace.SpanContext{}) {
			sampled++
		}
	}
	if sampled < 4500 || sampled > 5500 {
		t.Errorf("sampled requests at a ratio of 0.5: got %d of %d, want 4500 to 5500", sampled, requests)
	}
}

func TestCheckInvalidConfig(t *testing.T) {
	for _, c := range []Config{{Endpoint: "127.0.0.1:4317"}, {Endpoint: "ftp://x"}, {Endpoint: "http://"}, {Protocol: "udp"}} {
		if c.Check() == nil {
			t.Errorf("Check of %+v: got no error, want one", c)
		}
	}
}

func TestEnabled(t *testing.T) {
	for _, c := range []struct {
		endpoint, environment, disabled string
		want                            bool
	}{
		{want: false},
		{environment: "http://127.0.0.1:4317", want: true},
		{endpoint: "http://127.0.0.1:4317", want: true},
		{endpoint: "http://127.0.0.1:4317", disabled: "true", want: false},
		{endpoint: "http://127.0.0.1:4317", disabled: "1", want: true},
	} {
		t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.environment)
		t.Setenv("OTEL_SDK_DISABLED", c.disabled)
		if got := (Config{Endpoint: c.endpoint}).Enabled(); got != c.want {
			t.Errorf("Enabled with %+v: got %v, want %v", c, got, c.want)
		}
	}
}

// registrar stores the last registered service.
type registrar struct{ service *grpc.ServiceDesc }

func (r *registrar) RegisterService(service *grpc.ServiceDesc, _ any) { r.service = service }

// TestUnsampledCallAllocations checks that tracing allocates no memory for an unsampled call.
func TestUnsampledCallAllocations(t *testing.T) {
	r := new(registrar)
	handle := func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) { return nil, nil }
	new(Tracer).Registrar(r).RegisterService(&grpc.ServiceDesc{ServiceName: "s", Methods: []grpc.MethodDesc{{MethodName: "m", Handler: handle}}}, nil)
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("content-type", "application/grpc", "user-agent", "x"))
	traced := r.service.Methods[0].Handler
	if n := testing.AllocsPerRun(100, func() { _, _ = traced(nil, ctx, nil, nil) }); n != 0 {
		t.Errorf("allocations per call: got %v, want 0", n)
	}
}

// FuzzParent checks that a span context does not change when it is encoded as an
// [observe.Trace] and decoded.
func FuzzParent(f *testing.F) {
	f.Add(parentHeader("01"), "a=b")
	f.Add("", "")
	f.Fuzz(func(t *testing.T, parent, state string) {
		ctx := metadata.NewIncomingContext(context.Background(), metadata.MD{traceParent: {parent}, traceState: {state}})
		want := extractParent(ctx, headerCarrier{ctx})
		packed := pack(want)
		got := unpack(&packed)
		if got.TraceID() != want.TraceID() {
			t.Errorf("trace ID: got %v, want %v", got.TraceID(), want.TraceID())
		}
		if got.SpanID() != want.SpanID() {
			t.Errorf("span ID: got %v, want %v", got.SpanID(), want.SpanID())
		}
	})
}
