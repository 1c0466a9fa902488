package limits

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/diagnosis/clients"
	"github.com/concord-kv/concord/kv"
)

const maxAddresses = 4

// cost contains the usage statistics of one caller: the total duration and size of its requests,
// its recent addresses, and counts of refused requests.
type cost struct {
	nanos, bytes atomic.Int64
	// origins records where a client's recent connections came from. It is indexed by the
	// connection ID modulo maxAddresses.
	origins  [maxAddresses]atomic.Pointer[gate.Origin]
	lastSlow logTime

	mu       sync.Mutex
	refusals map[string]int64
}

// noteOrigin saves the client's address for the usage statistics. The argument is the number of
// requests that the client has sent so far.
func (s sender) noteOrigin(requests int64) {
	slot := &s.origins[s.from.Conn%maxAddresses]
	// Update the client's address in the usage statistics only occasionally, to avoid an atomic
	// write on every request.
	if known := slot.Load(); known == nil || known.Conn < s.from.Conn || requests%1021 == 0 {
		slot.Store(new(s.from))
	}
}

func (s sender) address() string { return addressOfPeer(s.from.Addr).String() }

// report returns the resource usage of one client. Pass the latest periodic measurement, or nil if
// there is none.
func (c *cost) report(measured *kv.CallerCost) *kv.CallerCost {
	r := *cmp.Or(measured, new(kv.CallerCost))
	r.Seconds, r.Bytes = time.Duration(c.nanos.Load()).Seconds(), c.bytes.Load()
	for i := range c.origins {
		if from := c.origins[i].Load(); from != nil {
			r.Addresses = append(r.Addresses, addressOfPeer(from.Addr).String())
		}
	}
	slices.Sort(r.Addresses)
	c.mu.Lock()
	defer c.mu.Unlock()
	r.Addresses, r.Refusals = slices.Compact(r.Addresses), maps.Clone(c.refusals)
	return &r
}

func (c *cost) measure(before *kv.CallerCost, passed time.Duration) *kv.CallerCost {
	before = cmp.Or(before, new(kv.CallerCost))
	r := &kv.CallerCost{Seconds: time.Duration(c.nanos.Load()).Seconds(), Bytes: c.bytes.Load()}
	r.SecondsRate, r.BytesRate = (r.Seconds-before.Seconds)/passed.Seconds(), float64(r.Bytes-before.Bytes)/passed.Seconds()
	return r
}

// clock returns a monotonic time for measuring durations. It is faster than [time.Now].
func (l *Limits) clock() time.Duration { return time.Since(l.requestRate.epoch) }

// checkReceiveLimit counts a gRPC response that the client may drop without telling the member.
func (l *Limits) checkReceiveLimit(ctx context.Context, s sender, bytes int64) {
	const defaultLimit = 4 << 20
	if bytes <= defaultLimit {
		return
	}
	if software := metadata.ValueFromIncomingContext(ctx, "user-agent"); len(software) > 0 && strings.HasPrefix(software[0], "grpc-go/") {
		return // the Go clients of etcd and Concord have no limit
	}
	l.observer.ExceededDefaultLimit(s.identity(), bytes)
}

// charge adds the duration and the bytes of a request to the usage statistics of its caller, and
// records large or slow responses for 'concord doctor'. Do not call it for a request that waits for
// another client, such as a request for a lock.
func (l *Limits) charge(s sender, method string, took time.Duration, bytes int64) {
	s.nanos.Add(int64(took))
	if bytes > 0 {
		s.bytes.Add(bytes)
	}
	if bytes >= clients.LargeResponse {
		l.observer.ReadMuch(s.identity(), bytes, took)
	}
	if l.slowAfter == 0 || took < l.slowAfter {
		return
	}
	l.opts.Doctor.RecordSlow(kv.SlowRequest{
		Time: time.Now().UnixMilli(), Caller: s.name, Address: s.address(), Method: method, Millis: took.Milliseconds(), Bytes: bytes,
	})
	l.observer.Slow(l.slowAfter)
	if s.lastSlow.due() && l.mayLog() {
		l.log.Warn("slow response", "caller", s.name, "remote", s.address(), "method", method, "took", took, "bytes", bytes)
	}
}

// dataBytes returns the size of the keys and values in a message.
func dataBytes(message any) (bytes int64) {
	switch r := message.(type) {
	case *pb.RangeResponse:
		if r != nil && r.Kvs == nil { // the keys of a large response are already encoded
			return int64(len(r.ProtoReflect().GetUnknown()))
		}
		for _, pair := range r.GetKvs() {
			bytes += int64(len(pair.GetKey()) + len(pair.GetValue()))
		}
	case *pb.TxnResponse:
		for _, op := range r.GetResponses() {
			bytes += dataBytes(op.GetResponseRange()) + dataBytes(op.GetResponseTxn())
		}
	case *pb.RangeStreamResponse:
		return dataBytes(r.GetRangeResponse())
	case *pb.WatchResponse:
		return int64(len(r.ProtoReflect().GetUnknown())) // the encoded events
	case *pb.PutRequest:
		return int64(len(r.GetValue()))
	case *pb.TxnRequest:
		for _, op := range r.GetSuccess() {
			bytes += dataBytes(op.GetRequestPut())
		}
	case interface{ Size() int }:
		return int64(r.Size())
	}
	return bytes
}

// countDecoded wraps a function that decodes requests. The wrapper adds the size of each request's
// keys and values to c.bytes.
func (c *cost) countDecoded(decode func(any) error) func(any) error {
	return func(request any) error {
		err := decode(request)
		c.bytes.Add(dataBytes(request))
		return err
	}
}

// meteredPaths lists the paths of the HTTP requests whose cost is measured: the requests for keys.
// Other requests can wait for a long time on purpose.
var meteredPaths = []string{"/v1/keys", "/v1/txn", "/v1/history", "/v3/kv/range", "/v3/kv/put", "/v3/kv/txn", "/v3/kv/deleterange"}

// MeterHTTP passes a request to the handler next. If the request accesses keys, MeterHTTP updates
// the usage statistics of its caller. It adds the size of the request, the size of the response,
// and the time until the first byte of the response.
func (l *Limits) MeterHTTP(next http.Handler, w http.ResponseWriter, r *http.Request, c gate.Client) {
	i := slices.IndexFunc(meteredPaths, func(path string) bool { return strings.HasPrefix(r.URL.Path, path) })
	if i < 0 || strings.Contains(r.URL.RawQuery, "wait=") || r.Header.Get("Upgrade") != "" {
		next.ServeHTTP(w, r)
		return
	}
	m := &meteredWriter{ResponseWriter: w, began: time.Now()}
	next.ServeHTTP(m, r)
	s := l.recognize(c)
	s.bytes.Add(min(max(0, r.ContentLength), math.MaxInt32))
	l.charge(s, fmt.Sprintf("%.7s %s", r.Method, meteredPaths[i]), cmp.Or(m.took, time.Since(m.began)), m.bytes)
}

type meteredWriter struct {
	http.ResponseWriter
	began time.Time
	took  time.Duration
	bytes int64
}

func (w *meteredWriter) Write(p []byte) (int, error) {
	w.took, w.bytes = cmp.Or(w.took, time.Since(w.began)), w.bytes+int64(len(p))
	return w.ResponseWriter.Write(p)
}

// Unwrap is for [http.ResponseController].
func (w *meteredWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
