package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	otlp "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

// sample contains a value for each type of flag that is not a default.
var sample = map[flagKind]string{
	textFlag: "text", boolFlag: "true", numberFlag: "7", durationFlag: "7s",
	urlsFlag: "http://127.0.0.1:7", listFlag: "x,y",
}

func parseFor(t *testing.T, args, env []string) (etcdValues, []startupWarning, error) {
	t.Helper()
	return parseEtcd(cmdutil.Streams{Out: new(bytes.Buffer), Err: new(bytes.Buffer)}, args, env)
}

// TestEtcdFlagsParse parses all 114 flags of etcd 3.7, with one and two dashes, with and without
// "=". test/compat/shim compares names and defaults with those of etcd.
func TestEtcdFlagsParse(t *testing.T) {
	if got := len(etcdFlags); got != 114 {
		t.Errorf("etcdFlags has %d flags, want 114", got)
	}
	for _, f := range etcdFlags {
		if one := f.usage != "" && f.ignored == "" && f.rejected == "" || f.usage == "" && (f.ignored == "") != (f.rejected == ""); !one {
			t.Errorf("--%s: %+v, want one of usage, ignored and rejected", f.name, f)
		}
		value := sample[f.kind]
		forms := [][]string{{"--" + f.name + "=" + value}, {"-" + f.name + "=" + value}}
		if f.kind == boolFlag {
			forms = append(forms, []string{"--" + f.name})
		} else {
			forms = append(forms, []string{"--" + f.name, value}, []string{"-" + f.name, value})
		}
		for _, args := range forms {
			v := newEtcdValues()
			if v.get(f.name).value != f.def || f.def != "" && v.get(f.name).check(f.def) != nil {
				t.Errorf("--%s has the default %q, want a valid value %q", f.name, v.text(f.name), f.def)
			}
			_, _, err := parseFor(t, args, nil)
			if err != nil && strings.Contains(err.Error(), "provided but not defined") {
				t.Errorf("flags %q: error %v, want a known flag", args, err)
			}
			if (f.rejected != "") != (err != nil && strings.Contains(err.Error(), noDiscovery)) {
				t.Errorf("flags %q: error %v, want the reason %q", args, err, f.rejected)
			}
		}
		if f.kind == numberFlag || f.kind == durationFlag || f.kind == boolFlag || f.kind == urlsFlag {
			if _, _, err := parseFor(t, []string{"--" + f.name + "=:bad:"}, nil); err == nil {
				t.Errorf("--%s=:bad: no error, want one", f.name)
			}
		}
	}
	for _, name := range obsoleteEtcdFlags {
		if _, _, err := parseFor(t, []string{"-" + name}, nil); err != nil {
			t.Errorf("-%s: error %v, want nil", name, err)
		}
	}
}

// TestFlagsOfOlderEtcd uses flags of etcd 3.4 to 3.6, which etcd 3.7 has removed or renamed.
func TestFlagsOfOlderEtcd(t *testing.T) {
	v, notes, err := parseFor(t, []string{"--experimental-initial-corrupt-check=true", "--experimental-watch-progress-notify-interval=5s", "--proxy=off"},
		[]string{"ETCD_EXPERIMENTAL_MAX_LEARNERS=3", "ETCD_ENABLE_V2=true"})
	if err != nil {
		t.Fatal(err)
	}
	if d, n := v.duration("watch-progress-notify-interval"), v.number("max-learners"); d != 5*time.Second || n != 3 || len(notes) != 2 {
		t.Errorf("got the values %v and %d and the warnings %v, want 5s, 3 and two warnings", d, n, notes)
	}
	if _, _, err := parseFor(t, []string{"--proxy=on"}, nil); err == nil || !strings.Contains(err.Error(), noProxy) {
		t.Errorf("--proxy=on: got %v, want %q", err, noProxy)
	}
}

func TestEtcdWarnings(t *testing.T) {
	v, notes, err := parseFor(t, []string{"--snapshot-count=5", "--wal-dir=x", "--max-wals=5", "--name=a"}, []string{"ETCD_NAME=b", "ETCD_MAX_TXN_OPS=9", "ETCD_X=1", "PATH=x"})
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"name": "a", "max-txn-ops": "9", "data-dir": "a.etcd", "initial-cluster": "a=http://localhost:2380"} {
		if got := v.text(name); got != want {
			t.Errorf("--%s is %q, want %q", name, got, want)
		}
	}
	text := fmt.Sprint(notes)
	for _, want := range []string{"snapshot-count", "wal-dir", "ETCD_NAME", "ETCD_X"} {
		if strings.Count(text, want) != 1 {
			t.Errorf("%d warnings about %s, want 1", strings.Count(text, want), want)
		}
	}
	if len(notes) != 4 {
		t.Errorf("%d warnings, want 4: %v", len(notes), notes)
	}
	if _, _, err := parseFor(t, nil, []string{"ETCD_MAX_TXN_OPS=many"}); err == nil || !strings.Contains(err.Error(), "ETCD_MAX_TXN_OPS") {
		t.Errorf("ETCD_MAX_TXN_OPS=many: error %v, want one with the variable", err)
	}
}

func TestEtcdFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "etcd.yaml")
	for text, check := range map[string]func(v etcdValues, notes string) bool{
		"name: 0123\n": func(v etcdValues, _ string) bool { return v.text("name") == "0123" },
		"name: x\n":    func(v etcdValues, _ string) bool { return v.text("name") == "x" && v.text("data-dir") == "x.etcd" },
		"watch-progress-notify-interval: 600000000000\nheartbeat-interval: 20\n": func(v etcdValues, _ string) bool {
			return v.duration("watch-progress-notify-interval") == 10*time.Minute && v.number("heartbeat-interval") == 20
		},
		"quota-backend-bytes: 12345678901\nlog-outputs: [stderr, x]\n": func(v etcdValues, _ string) bool {
			return v.quota() == 12345678901 && len(v.list("log-outputs")) == 2
		},
		"client-transport-security:\n  cert-file: c\n  client-cert-auth: true\n  allowed-cn: [a, b]\n  allowed-hostname: [h]\npeer-transport-security:\n  cert-file: p\n  allowed-cn: [q]\n  skip-client-san-verification: true\nsocket-options:\n  reuse-port: true\n": func(v etcdValues, _ string) bool {
			return v.text("cert-file") == "c" && v.enabled("client-cert-auth") && v.text("client-cert-allowed-cn") == "a,b" &&
				v.text("client-cert-allowed-hostname") == "h" && v.text("peer-cert-file") == "p" && v.text("peer-cert-allowed-cn") == "q" &&
				v.enabled("peer-skip-client-san-verification") && v.enabled("socket-reuse-port")
		},
		"unknown: 'off'\nsnapshot-count: 3\n": func(_ etcdValues, notes string) bool {
			return strings.Contains(notes, "unknown setting") && strings.Contains(notes, "snapshot-count")
		},
		"heartbeat-interval: often\n":     nil,
		"client-transport-security: on\n": nil,
		"- a\n":                           nil,
		"discovery-srv: example.test\n":   nil,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		v, notes, err := parseFor(t, []string{"--name=flag"}, []string{"ETCD_CONFIG_FILE=" + path, "ETCD_MAX_TXN_OPS=1"})
		switch {
		case check == nil:
			if err == nil {
				t.Errorf("settings file %q: no error, want one", text)
			}
		case err != nil:
			t.Errorf("settings file %q: error %v, want nil", text, err)
		case !check(v, fmt.Sprint(notes)) || v.number("max-txn-ops") != 128 || v.text("name") == "flag":
			t.Errorf("settings file %q: unexpected settings or warnings %v; name %q", text, notes, v.text("name"))
		}
	}
}

// traceCollector counts the received spans by service, member and name.
type traceCollector struct {
	otlp.UnimplementedTraceServiceServer
	mu    sync.Mutex
	spans map[string]int
}

func (c *traceCollector) Export(_ context.Context, in *otlp.ExportTraceServiceRequest) (*otlp.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, sent := range in.ResourceSpans {
		about := map[string]string{}
		for _, a := range sent.Resource.Attributes {
			about[a.Key] = a.Value.GetStringValue()
		}
		for _, scope := range sent.ScopeSpans {
			for _, span := range scope.Spans {
				c.spans[about["service.name"]+"/"+about["service.instance.id"]+"/"+span.Name]++
			}
		}
	}
	return new(otlp.ExportTraceServiceResponse), nil
}

// TestEtcdTracesAndSlowRequests runs a member that logs all requests and traces all of them.
func TestEtcdTracesAndSlowRequests(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	received := &traceCollector{spans: map[string]int{}}
	g := grpc.NewServer()
	otlp.RegisterTraceServiceServer(g, received)
	go func() { _ = g.Serve(l) }()
	defer g.Stop()
	socket := "unix://" + filepath.Join(t.TempDir(), "s")
	v, notes, err := parseFor(t, []string{
		"--data-dir", t.TempDir(), "--listen-client-urls", socket, "--advertise-client-urls=http://127.0.0.1:1", "--listen-peer-urls=http://127.0.0.1:0",
		"--warning-unary-request-duration=-1s", "--enable-distributed-tracing", "--distributed-tracing-address", l.Addr().String(),
		"--distributed-tracing-instance-id=one", "--distributed-tracing-sampling-rate=1000000",
	}, nil)
	if err != nil || len(notes) != 0 {
		t.Fatal(err, notes)
	}
	var log bytes.Buffer // the logger calls Write once per line
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- runEtcd(ctx, cmdutil.Streams{Out: &log, Err: &log}, v, notes, nil) }()
	conn, err := grpc.NewClient(socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for put := errors.New("not yet"); put != nil && ctx.Err() == nil; {
		_, put = etcdserverpb.NewKVClient(conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("a")}, grpc.WaitForReady(true))
	}
	cancel()
	if err := <-done; err != nil {
		t.Errorf("the member stopped with the error %v", err)
	}
	if received.spans["etcd/one/etcdserverpb.KV/Put"] == 0 {
		t.Errorf("the collector received %v, want a span of Put", received.spans)
	}
	if !strings.Contains(log.String(), `"msg":"slow request","op":"put","took":"`) {
		t.Errorf("no slow request in the log:\n%s", log.String())
	}
	for _, rate := range []string{"-1", "1000001"} {
		if _, _, err := parseFor(t, []string{"--enable-distributed-tracing", "--distributed-tracing-sampling-rate=" + rate}, nil); err == nil {
			t.Errorf("--distributed-tracing-sampling-rate=%s: no error, want one", rate)
		}
	}
}

func TestEtcdSettings(t *testing.T) {
	for _, c := range []struct {
		retention, mode string
		want            concord.Compaction
		bad             bool
	}{
		{"0", "periodic", concord.Compaction{}, false},
		{"2", "periodic", concord.Compaction{Age: 2 * time.Hour}, false},
		{"90s", "periodic", concord.Compaction{Age: 90 * time.Second}, false},
		{"1000", "revision", concord.Compaction{Revisions: 1000}, false},
		{"5m", "revision", concord.Compaction{}, true},
		{"-1", "periodic", concord.Compaction{}, true},
		{"x", "periodic", concord.Compaction{}, true},
	} {
		v, _, err := parseFor(t, []string{"--auto-compaction-retention=" + c.retention, "--auto-compaction-mode", c.mode}, nil)
		if c.bad != (err != nil) {
			t.Errorf("retention %+v: error %v", c, err)
		} else if err == nil {
			if got, _ := v.compaction(); got != c.want {
				t.Errorf("retention %+v: result %+v", c, got)
			}
		}
	}
	for text, want := range map[string]int64{"0": 2 << 30, "-1": 0, "7": 7} {
		v := newEtcdValues()
		if err := v["quota-backend-bytes"].Set(text); err != nil || v.quota() != want {
			t.Errorf("--quota-backend-bytes=%s: quota %d, error %v; want %d", text, v.quota(), err, want)
		}
	}
	v := newEtcdValues()
	cfg := v.serverConfig(slog.New(slog.DiscardHandler))
	got := fmt.Sprint(cfg.Limits.Ops, cfg.Limits.RequestBytes, cfg.Etcd.MinLeaseTTL, cfg.Etcd.Quota, cfg.KeepAlive.Interval, cfg.HTTP.NoGateway)
	if want := fmt.Sprint(128, 1572864, 2*time.Second, 2<<30, 2*time.Hour, false); got != want {
		t.Errorf("default settings %s, want %s", got, want)
	}
	for text, want := range map[string]time.Duration{"300ms": 300 * time.Millisecond, "0s": 300 * time.Millisecond, "2s": 2 * time.Second, "-1s": 1} {
		if v, _, err := parseFor(t, []string{"--warning-unary-request-duration", text}, nil); err != nil || v.slowRequest() != want {
			t.Errorf("--warning-unary-request-duration=%s: threshold %v, error %v; want %v", text, v.slowRequest(), err, want)
		}
	}
	urls, err := parseURLs("http://a:1, https://b:2,http://a:1,unix:///x")
	if err != nil || len(urls) != 3 || usesTLS(&urls[0]) || !usesTLS(&urls[1]) || !usesTLS(&url.URL{Scheme: "unixs"}) {
		t.Errorf("URLs %v, error %v; want http://a:1, https://b:2 and unix:///x", urls, err)
	}
	for _, suites := range []string{"TLS_NONE", "TLS_RSA_WITH_RC4_128_SHA"} {
		if ids, err := cipherSuites([]string{suites}, slog.New(slog.DiscardHandler)); err == nil {
			t.Errorf("cipher suite %s: IDs %v, want an error", suites, ids)
		}
	}
	if ids, err := cipherSuites([]string{"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"}, slog.New(slog.DiscardHandler)); err != nil || len(ids) != 1 {
		t.Errorf("old name of a cipher suite: IDs %v, error %v; want one ID", ids, err)
	}
	if got := CommandArgs([]string{"/usr/bin/etcd", "--name", "x"}); len(got) != 3 || got[0] != "etcd" {
		t.Errorf("arguments of the program etcd: %q, want the command etcd first", got)
	}
	if got := CommandArgs([]string{"concord", "get"}); len(got) != 1 {
		t.Errorf("arguments of the program concord: %q, want get", got)
	}
}

// TestQuotedEtcdVariable checks that quotes, a line end and ~ do not become part of a directory
// name.
func TestQuotedEtcdVariable(t *testing.T) {
	for value, want := range map[string]string{
		`"data"`: "remove the quotes", "“data”": "remove the quotes", "data\r": "line ends", "~/data": "complete path",
	} {
		if _, _, err := parseFor(t, nil, []string{"ETCD_DATA_DIR=" + value}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("etcd with %q: got %v, want an error with %q", value, err, want)
		}
	}
}

// TestReloadEtcd changes the log level in etcd's settings file.
func TestReloadEtcd(t *testing.T) {
	config := filepath.Join(t.TempDir(), "etcd.yaml")
	writeSettings := func(text string) {
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	read := func() (etcdValues, error) {
		v, _, err := parseFor(t, []string{"--config-file", config}, nil)
		return v, err
	}
	writeSettings("log-level: warn\n")
	v, err := read()
	if err != nil {
		t.Fatal(err)
	}
	level := new(slog.LevelVar)
	for text, want := range map[string]slog.Level{"log-level: debug\n": slog.LevelDebug, "log-level: error\n": slog.LevelError} {
		writeSettings(text)
		if err := v.reload(level, read); err != nil || level.Level() != want {
			t.Errorf("the log level is %v (error %v), want %v", level, err, want)
		}
	}
	writeSettings("log-level: loud\n")
	if err := v.reload(level, read); err == nil || !strings.Contains(err.Error(), "loud") {
		t.Errorf("reload returned the error %v, want the invalid level", err)
	}
}
