package otlp

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// collector is an OpenTelemetry Collector process.
type collector struct {
	program, dir string
	endpoint     map[string]string // address for each protocol
}

func newCollector(t *testing.T) *collector {
	t.Helper()
	return &collector{
		program: cluster.BuildFor(t, "collector", filepath.Join("..", "collector"), "."), dir: t.TempDir(),
		endpoint: map[string]string{"grpc": "http://" + loopback.For(t), "http": "http://" + loopback.For(t)},
	}
}

// start starts the collector with empty output files.
func (c *collector) start(t *testing.T) *cluster.Process {
	t.Helper()
	config := filepath.Join(c.dir, "collector.yaml")
	text := fmt.Sprintf(`
receivers: {otlp: {protocols: {grpc: {endpoint: %q}, http: {endpoint: %q}}}}
exporters:
  file/traces: {path: %q, flush_interval: 100ms}
  file/metrics: {path: %q, flush_interval: 100ms}
service:
  telemetry: {metrics: {level: none}}
  pipelines:
    traces: {receivers: [otlp], exporters: [file/traces]}
    metrics: {receivers: [otlp], exporters: [file/metrics]}
`, c.endpoint["grpc"][len("http://"):], c.endpoint["http"][len("http://"):], c.file("traces"), c.file("metrics"))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return cluster.StartFor(t, exec.Command(c.program, "--config", config))
}

func (c *collector) file(signal string) string { return filepath.Join(c.dir, signal+".json") }

// read decodes the output file of a signal. The collector writes one line for each
// received batch.
func read[T any](c *collector, signal string) (all []T, err error) {
	text, err := os.ReadFile(c.file(signal))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for line := range bytes.Lines(text) {
		if !bytes.HasSuffix(line, []byte("\n")) {
			break // the last line is not complete yet
		}
		var one T
		if err := json.Unmarshal(line, &one); err != nil {
			return nil, fmt.Errorf("%s: %w: %s", signal, err, line)
		}
		all = append(all, one)
	}
	return all, err
}

// attributes is the JSON form of OTLP attributes.
type attributes []struct {
	Key   string
	Value struct{ StringValue string }
}

func (list attributes) get(key string) string {
	for _, a := range list {
		if a.Key == key {
			return a.Value.StringValue
		}
	}
	return ""
}

type resource struct{ Attributes attributes }

// span is a span and the member that sent it.
type span struct {
	member                              string
	Name, TraceID, SpanID, ParentSpanID string
}

// spans returns all received spans. The key consists of the trace ID and the ID of the
// parent span.
func (c *collector) spans() (below map[string][]span, err error) {
	type message struct {
		ResourceSpans []struct {
			Resource   resource
			ScopeSpans []struct{ Spans []span }
		}
	}
	all, err := read[message](c, "traces")
	below = map[string][]span{}
	for _, m := range all {
		for _, r := range m.ResourceSpans {
			for _, scope := range r.ScopeSpans {
				for _, s := range scope.Spans {
					s.member = r.Resource.Attributes.get("service.instance.id")
					below[s.TraceID+s.ParentSpanID] = append(below[s.TraceID+s.ParentSpanID], s)
				}
			}
		}
	}
	return below, err
}

// metrics returns the names of the metrics that a member sent.
func (c *collector) metrics(member string) (names map[string]bool, err error) {
	type message struct {
		ResourceMetrics []struct {
			Resource     resource
			ScopeMetrics []struct{ Metrics []struct{ Name string } }
		}
	}
	all, err := read[message](c, "metrics")
	names = map[string]bool{}
	for _, m := range all {
		for _, r := range m.ResourceMetrics {
			if r.Resource.Attributes.get("service.instance.id") != member {
				continue
			}
			for _, scope := range r.ScopeMetrics {
				for _, metric := range scope.Metrics {
					names[metric.Name] = true
				}
			}
		}
	}
	return names, err
}
