package metrics

import (
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"google.golang.org/grpc/codes"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// newIdleMetrics returns the metrics of a member that has received no calls. It has two
// peers whose names are not valid UTF-8.
func newIdleMetrics() *Metrics {
	return New(Source{
		Status: func() kv.Status { return kv.Status{Member: 1} },
		Member: func() kv.Stats {
			return kv.Stats{Name: "n\xff", Peers: []kv.PeerStats{{Member: 2, Name: "caf\xe9"}, {Member: 3, Name: "caf\xe8"}}}
		},
		Server: func() Server { return Server{EtcdVersion: "3.7.0"} },
	})
}

// gather returns all metrics by name.
func gather(t *testing.T, m *Metrics) map[string]*dto.MetricFamily {
	t.Helper()
	list, err := m.Gather()
	if err != nil {
		t.Fatal(err)
	}
	families := map[string]*dto.MetricFamily{}
	for _, f := range list {
		families[f.GetName()] = f
	}
	return families
}

// metricValue returns the first value that has these labels, given as pairs of name and
// value. For a histogram, it returns the sum. It returns NaN if there is no such value.
func metricValue(f *dto.MetricFamily, labels ...string) float64 {
	for _, m := range f.GetMetric() {
		values := map[string]string{}
		for _, l := range m.GetLabel() {
			values[l.GetName()] = l.GetValue()
		}
		matches := true
		for pair := range slices.Chunk(labels, 2) {
			matches = matches && values[pair[0]] == pair[1]
		}
		if matches {
			return m.GetCounter().GetValue() + m.GetGauge().GetValue() + m.GetHistogram().GetSampleSum()
		}
	}
	return math.NaN()
}

// TestHistogram compares the classic and the native histogram with the durations.
func TestHistogram(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for round := range 20 {
		var recorder kv.DurationRecorder
		var durations []time.Duration
		for range r.IntN(500) * round {
			d := time.Duration(math.Exp2(38 * r.Float64()))
			durations = append(durations, d)
			recorder.Add(d)
		}
		d := recorder.Load()
		var out dto.Metric
		if err := (&histogram{prometheus.NewDesc("x", "x", nil, nil), &d, nil}).Write(&out); err != nil {
			t.Fatal(err)
		}
		h := out.GetHistogram()
		if got, want := h.GetSampleCount(), uint64(len(durations)); got != want {
			t.Fatalf("samples: got %d, want %d", got, want)
		}
		if n := len(h.GetBucket()); n != 18 {
			t.Fatalf("buckets: got %d, want 18", n)
		}
		if bound := h.GetBucket()[4].GetUpperBound(); bound != 0.001 {
			t.Fatalf("upper bound of bucket 4: got %v, want 0.001", bound)
		}
		for _, b := range h.GetBucket() {
			if got, want := b.GetCumulativeCount(), countAtMost(durations, b.GetUpperBound()); got != want {
				t.Errorf("durations up to %v s: got %d, want %d", b.GetUpperBound(), got, want)
			}
		}
		checkNative(t, h, durations)
	}
}

func countAtMost(durations []time.Duration, seconds float64) (n uint64) {
	for _, d := range durations {
		if d.Seconds() <= seconds {
			n++
		}
	}
	return n
}

// checkNative decodes the native histogram as its specification describes.
func checkNative(t *testing.T, h *dto.Histogram, durations []time.Duration) {
	t.Helper()
	if len(h.GetPositiveSpan()) == 0 {
		t.Error("spans of the native histogram: got 0, want at least 1")
	}
	total, bucket, count, next := h.GetZeroCount(), int32(0), int64(0), 0
	if want := countAtMost(durations, h.GetZeroThreshold()); total != want {
		t.Errorf("durations in the zero bucket: got %d, want %d", total, want)
	}
	for i, span := range h.GetPositiveSpan() {
		bucket += span.GetOffset()
		if i > 0 && span.GetOffset() < 1 {
			t.Errorf("offset of span %d: got %d, want at least 1", i, span.GetOffset())
		}
		for range span.GetLength() {
			count += h.GetPositiveDelta()[next]
			next++
			total += uint64(count)
			upper := math.Exp2(float64(bucket) / 8)
			if want := countAtMost(durations, upper*(1+1e-12)); total != want && upper < 64 {
				t.Errorf("durations up to %v s in the native histogram: got %d, want %d", upper, total, want)
			}
			bucket++
		}
	}
	if want := len(h.GetPositiveDelta()); next != want {
		t.Errorf("buckets in spans: got %d, want %d", next, want)
	}
	if want := uint64(len(durations)); total != want {
		t.Errorf("samples of the native histogram: got %d, want %d", total, want)
	}
}

var validName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

// TestFamilies checks the tables against the naming conventions of Prometheus.
func TestFamilies(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range Families() {
		if seen[f.Name] {
			t.Errorf("%s: got two entries, want one", f.Name)
		}
		seen[f.Name] = true
		if !validName.MatchString(f.Name) {
			t.Errorf("name %q: want a match of %v", f.Name, validName)
		}
		if f.Help == "" || f.Topic == "" {
			t.Errorf("%s: got help %q and topic %q, want both", f.Name, f.Help, f.Topic)
		}
		if readers := oneIf(f.value != nil) + oneIf(f.values != nil) + oneIf(f.histograms != nil); readers != 1 {
			t.Errorf("%s: got %v functions that read it, want 1", f.Name, readers)
		}
		if got, want := f.histograms != nil, f.Kind == Histogram; got != want {
			t.Errorf("%s is a %v: got function for histograms = %v, want %v", f.Name, f.Kind, got, want)
		}
		if f.value != nil && len(f.Labels) > 0 {
			t.Errorf("%s: got a function for one value and labels %q, want no labels", f.Name, f.Labels)
		}
		if !strings.HasPrefix(f.Name, "concord_") {
			continue // the other names are those of etcd
		}
		if got, want := strings.HasSuffix(f.Name, "_total"), f.Kind == Counter; got != want {
			t.Errorf("%s is a %v: got suffix _total = %v, want %v", f.Name, f.Kind, got, want)
		}
		if f.Kind == Histogram && !strings.HasSuffix(f.Name, "_seconds") {
			t.Errorf("histogram %s: want the suffix _seconds", f.Name)
		}
	}
}

// TestIdleMember checks that the metrics of a new member are valid, even if two peers have
// the same name.
func TestIdleMember(t *testing.T) {
	families := gather(t, newIdleMetrics())
	for _, name := range []string{"go_goroutines", "go_info", "process_cpu_seconds_total", "concord_info", "etcd_server_has_leader"} {
		if families[name] == nil {
			t.Errorf("%s: got no value, want one", name)
		}
	}
	if got := len(families["concord_peer_connected"].GetMetric()); got != 2 {
		t.Errorf("peers in concord_peer_connected: got %d, want 2", got)
	}
}

// TestFormats requests the metrics in each format.
func TestFormats(t *testing.T) {
	m := newIdleMetrics()
	c := m.AddMethod("s", "m", unary)
	c.End(c.Begin(), codes.OK)
	server := httptest.NewServer(m)
	defer server.Close()
	fetch := func(t *testing.T, accept, contentType string) (http.Header, string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Accept", accept)
		resp, err := server.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != http.StatusOK {
			t.Errorf("status: got %d, want %d", resp.StatusCode, http.StatusOK)
		}
		if got := resp.Header.Get("Content-Type"); !strings.HasPrefix(got, contentType) {
			t.Errorf("content type: got %q, want %q", got, contentType)
		}
		return resp.Header, string(body)
	}
	t.Run("openmetrics", func(t *testing.T) {
		_, body := fetch(t, "application/openmetrics-text;version=1.0.0", "application/openmetrics-text")
		if want := "# EOF\n"; !strings.HasSuffix(body, want) {
			t.Errorf("end of the response: got %q, want %q", body[max(0, len(body)-20):], want)
		}
	})
	for _, c := range []struct {
		name, accept, contentType string
		native                    bool
	}{
		{"text", "", "text/plain", false},
		{"protobuf", string(expfmt.NewFormat(expfmt.TypeProtoDelim)), "application/vnd.google.protobuf", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			header, body := fetch(t, c.accept, c.contentType)
			decoder := expfmt.NewDecoder(strings.NewReader(body), expfmt.ResponseFormat(header))
			families, native := 0, false
			for {
				var f dto.MetricFamily
				if err := decoder.Decode(&f); err == io.EOF {
					break
				} else if err != nil {
					t.Fatal(err)
				}
				families++
				if f.GetName() == "grpc_server_handling_seconds" {
					native = f.GetMetric()[0].GetHistogram().Schema != nil
				}
			}
			if want := len(Families()) / 2; families < want {
				t.Errorf("metrics: got %d, want at least %d", families, want)
			}
			if native != c.native {
				t.Errorf("native histograms: got %v, want %v", native, c.native)
			}
		})
	}
}

// examplePut is a put with a duration for each phase.
var examplePut = observe.API{Op: observe.OpPut, Result: "ok", Duration: 9 * time.Millisecond, Phases: observe.Phases{
	Queued: time.Millisecond, Logged: 3 * time.Millisecond, Committed: 4 * time.Millisecond, Applied: 6 * time.Millisecond, Answered: 9 * time.Millisecond,
}}

// TestEvents checks the metrics of events and calls, including unknown kinds.
func TestEvents(t *testing.T) {
	m := newIdleMetrics()
	o := m.Events().Observer()
	for _, call := range []observe.API{
		examplePut,
		{Op: observe.OpRange, Result: "ok", Keys: 7},
		{Op: observe.OpPut, Result: "unavailable"},
		{Op: observe.OpGet, Result: "unavailable"},
		{Op: observe.OpPut, Result: "unknown result"},
		{Op: 255},
	} {
		m.Events().CountCall(call)
	}
	for range 100 {
		o.Limit(observe.Limit{Kind: observe.LimitHit, Limit: "memory"})
	}
	for i := range 100 {
		o.Limit(observe.Limit{Kind: observe.LimitHit, Limit: strings.Repeat("x", i)})
	}
	o.Limit(observe.Limit{Kind: observe.LimitCleared, Limit: "memory"})
	o.Backup(observe.Backup{Duration: time.Second})
	o.Backup(observe.Backup{Err: io.EOF})
	o.Auth(observe.Auth{Kind: observe.Denied})
	o.Auth(observe.Auth{Kind: 77})
	families := gather(t, m)
	for _, c := range []struct {
		name   string
		labels []string
		want   float64
	}{
		{"concord_api_calls_total", []string{"operation", "put", "result", "ok"}, 1},
		{"concord_api_calls_total", []string{"operation", "put", "result", "other"}, 1},
		{"concord_api_seconds", []string{"operation", "put"}, 0.009},
		{"concord_write_phase_seconds", []string{"phase", "queue"}, 0.001},
		{"concord_write_phase_seconds", []string{"phase", "log"}, 0.002},
		{"concord_write_phase_seconds", []string{"phase", "replicate"}, 0.001},
		{"concord_write_phase_seconds", []string{"phase", "apply"}, 0.002},
		{"concord_write_phase_seconds", []string{"phase", "answer"}, 0.003},
		{"concord_read_keys_total", nil, 7},
		{"concord_proposals_failed_total", nil, 1},
		{"concord_limit_hits_total", []string{"limit", "memory"}, 100},
		{"concord_limit_hits_total", []string{"limit", "other"}, 69},
		{"concord_backup_errors_total", nil, 1},
		{"concord_backup_seconds", nil, 1},
		{"concord_auth_decisions_total", []string{"decision", "denied"}, 1},
	} {
		if got := metricValue(families[c.name], c.labels...); !(math.Abs(got-c.want) <= 1e-12) {
			t.Errorf("%s%v: got %v, want %v", c.name, c.labels, got, c.want)
		}
	}
	if got := metricValue(families["concord_backup_last_timestamp_seconds"]); got < 1e9 {
		t.Errorf("time of the last backup: got %v, want the current Unix time", got)
	}
}

// TestResultNames compares resultNames with the names of the error codes.
func TestResultNames(t *testing.T) {
	for code := kv.Internal; code <= kv.Unsupported; code++ {
		if got, want := resultNames[code+1], code.String(); got != want {
			t.Errorf("result name of code %d: got %q, want %q", code, got, want)
		}
	}
	if got, want := len(resultNames), int(kv.Unsupported)+3; got != want {
		t.Errorf("result names: got %d, want %d", got, want)
	}
}

// BenchmarkMethod counts a gRPC call.
func BenchmarkMethod(b *testing.B) {
	c := newIdleMetrics().AddMethod("s", "m", unary)
	for b.Loop() {
		c.End(c.Begin(), codes.OK)
	}
}

// BenchmarkCountCall counts a put of the member.
func BenchmarkCountCall(b *testing.B) {
	events := newIdleMetrics().Events()
	for b.Loop() {
		events.CountCall(examplePut)
	}
}

// BenchmarkParallelCalls counts a put as a gRPC call and as a call of the member, on all
// processors at the same time.
func BenchmarkParallelCalls(b *testing.B) {
	m := newIdleMetrics()
	put := m.AddMethod("s", "m", unary)
	b.RunParallel(func(next *testing.PB) {
		for next.Next() {
			began := put.Begin()
			m.Events().CountCall(examplePut)
			put.End(began, codes.OK)
		}
	})
}

// BenchmarkGather reads all metrics.
func BenchmarkGather(b *testing.B) {
	m := newIdleMetrics()
	for b.Loop() {
		if _, err := m.Gather(); err != nil {
			b.Fatal(err)
		}
	}
}
