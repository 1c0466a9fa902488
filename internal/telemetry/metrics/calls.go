package metrics

import (
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/concord-kv/concord/kv"
)

// Method counts the calls of one gRPC method. Its metrics are named like those of the library
// go-grpc-prometheus, which etcd uses.
type Method struct {
	epoch time.Time // time zero of Begin; time.Since is cheaper than time.Now

	kind, service, name string

	started   atomic.Uint64
	ended     [codeCount]atomic.Uint64 // by status code
	durations kv.DurationRecorder
	// The fields received and sent count the messages on streams. Unary calls need no such
	// counters: they always receive one message, and send one if they succeed.
	received, sent atomic.Uint64
}

// codeCount is the number of gRPC status codes. Calls with any other code are counted as Unknown.
const codeCount = codes.Unauthenticated + 1

const unary = "unary"

// AddMethod adds counters for a gRPC method. kind is unary, server_stream, client_stream or
// bidi_stream.
func (m *Metrics) AddMethod(service, method, kind string) *Method {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := newMethod(service, method, kind)
	m.methods = append(m.methods, c)
	return c
}

func newMethod(service, name, kind string) *Method {
	return &Method{kind: kind, service: service, name: name, epoch: time.Now()}
}

// Begin counts a started call and returns its start time. Pass this time to End when the call has
// finished.
func (c *Method) Begin() time.Duration {
	c.started.Add(1)
	return time.Since(c.epoch)
}

// End counts a finished call. began is the result of Begin for this call.
func (c *Method) End(began time.Duration, code codes.Code) {
	if code >= codeCount {
		code = codes.Unknown
	}
	c.durations.Add(time.Since(c.epoch) - began)
	c.ended[code].Add(1)
}

// Received counts a message that the client sent on a stream.
func (c *Method) Received() { c.received.Add(1) }

// Sent counts n messages that the server sent on a stream.
func (c *Method) Sent(n int) { c.sent.Add(uint64(n)) }

type methodCounts struct {
	*Method
	startedCalls uint64
	endedCalls   [codeCount]uint64 // by status code
}

// counts returns a copy of the call counters of all gRPC methods and HTTP routes. It reads the
// number of ended calls before the number of started calls, so that the copy never has more ended
// calls than started calls.
func (m *Metrics) counts() (methods, routes []methodCounts) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return countsOf(m.methods), countsOf(m.routes)
}

func countsOf(list []*Method) []methodCounts {
	all := make([]methodCounts, len(list))
	for i, c := range list {
		all[i].Method = c
		for code := range c.ended {
			all[i].endedCalls[code] = c.ended[code].Load()
		}
		all[i].startedCalls = c.started.Load()
	}
	return all
}

// CallsInProgress returns the number of running calls, including open streams. The result can be
// too high if calls start and end while the counters are being read.
func (m *Metrics) CallsInProgress() (n int64) {
	m.visitCounters(func(c *Method) {
		for code := range c.ended { // first, so that no call counts as ended but not started
			n -= int64(c.ended[code].Load())
		}
		n += int64(c.started.Load())
	})
	return n
}

// MethodStats returns the total duration and the number of failures of all finished calls
// of these methods.
func (m *Metrics) MethodStats(service string, methods ...string) (stats kv.CallStats) {
	m.visitCounters(func(c *Method) {
		if c.service != service || !slices.Contains(methods, c.name) {
			return
		}
		durations := c.durations.Load()
		stats.Took.Add(&durations)
		for code := codes.OK + 1; code < codeCount; code++ {
			stats.Failed += c.ended[code].Load()
		}
	})
	return stats
}

// visitCounters calls visit for each method and route. Unlike counts, it allocates nothing, because
// an idle member calls it several times per second.
func (m *Metrics) visitCounters(visit func(*Method)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.methods {
		visit(c)
	}
	for _, c := range m.routes {
		visit(c)
	}
}

var methodLabels = []string{"grpc_type", "grpc_service", "grpc_method"}

// exported reports whether a call counter with the value n appears in the metrics. Zero counters
// are omitted, except for streaming methods. etcd's dashboards compute "started streams minus
// finished streams", so both counters must exist.
func (c *Method) exported(n uint64) bool { return n > 0 || c.kind != unary }

func perMethod(value func(c *methodCounts) uint64) func(s *sample, put func(v float64, labels ...string)) {
	return func(s *sample, put func(v float64, labels ...string)) {
		for i := range s.methods {
			c := &s.methods[i]
			if v := value(c); c.exported(v) {
				put(float64(v), c.kind, c.service, c.name)
			}
		}
	}
}

var grpcFamilies = []Family{
	{
		Name: "grpc_server_started_total", Help: "Total number of RPCs started on the server.", Labels: methodLabels, Topic: topicEtcd,
		values: perMethod(func(c *methodCounts) uint64 { return c.startedCalls }),
	},
	{
		Name: "grpc_server_handled_total", Help: "Total number of RPCs completed on the server, regardless of success or failure.",
		Labels: append(methodLabels[:3:3], "grpc_code"), Topic: topicEtcd,
		values: func(s *sample, put func(v float64, labels ...string)) {
			for i := range s.methods {
				c := &s.methods[i]
				for code, n := range c.endedCalls {
					if n > 0 || code == int(codes.OK) && c.exported(n) {
						put(float64(n), c.kind, c.service, c.name, codes.Code(code).String())
					}
				}
			}
		},
	},
	{
		Name: "grpc_server_msg_received_total", Labels: methodLabels, Topic: topicEtcd,
		Help: "Total number of RPC stream messages received on the server.",
		values: perMethod(func(c *methodCounts) uint64 {
			if c.kind == unary {
				return c.startedCalls
			}
			return c.received.Load()
		}),
	},
	{
		Name: "grpc_server_msg_sent_total", Labels: methodLabels, Topic: topicEtcd,
		Help: "Total number of gRPC stream messages sent by the server.",
		values: perMethod(func(c *methodCounts) uint64 {
			if c.kind == unary {
				return c.endedCalls[codes.OK]
			}
			return c.sent.Load()
		}),
	},
	{
		Name: "grpc_server_handling_seconds", Kind: Histogram, Labels: methodLabels, Topic: topicEtcd,
		Help: "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			for i := range s.methods {
				c := &s.methods[i]
				if d := c.durations.Load(); d.Count() > 0 {
					put(&d, c.kind, c.service, c.name)
				}
			}
		},
	},
}
