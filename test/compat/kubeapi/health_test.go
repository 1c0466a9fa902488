package kubeapi

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// metric is a line of /metrics.
type metric struct {
	name   string
	labels map[string]string
	value  float64
}

var (
	figureLine = regexp.MustCompile(`^([a-z_]+)\{(.*)\} (\S+)$`)
	labelPair  = regexp.MustCompile(`([a-z_]+)="([^"]*)"`)
)

// readMetrics returns the metrics of a server that have labels.
func readMetrics(a api) (list []metric) {
	a.t.Helper()
	status, text, err := a.page(a.t.Context(), "/metrics")
	if err != nil || status != http.StatusOK {
		a.t.Fatal(status, err)
	}
	for line := range strings.Lines(text) {
		m := figureLine.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}
		f := metric{name: m[1], labels: map[string]string{}}
		for _, pair := range labelPair.FindAllStringSubmatch(m[2], -1) {
			f.labels[pair[1]] = pair[2]
		}
		if f.value, err = strconv.ParseFloat(m[3], 64); err != nil {
			a.t.Fatalf("%s: %v", line, err)
		}
		list = append(list, f)
	}
	return list
}

// testMetrics checks that the server's metrics contain no failed requests to the store.
func testMetrics(t *testing.T, servers []*server) {
	for _, s := range servers {
		calls := map[string]float64{}
		for _, f := range readMetrics(api{s, t}) {
			switch f.name {
			case "grpc_client_handled_total":
				method, code := f.labels["grpc_method"], f.labels["grpc_code"]
				calls[method] += f.value
				// Clients end watches by cancelling them.
				if code != "OK" && !(code == "Canceled" && (method == "Watch" || method == "RangeStream")) {
					t.Errorf("server %s: %v calls of %s ended with %s", s.name, f.value, method, code)
				}
			case "apiserver_storage_decode_errors_total", "apiserver_watch_cache_initialization_errors_total":
				t.Errorf("server %s: %s %v: %v", s.name, f.name, f.labels, f.value)
			case "apiserver_watch_cache_consistent_read_total":
				if f.labels["success"] != "true" || f.labels["fallback"] != "false" {
					t.Errorf("server %s: %v reads from the cache failed: %v", s.name, f.value, f.labels)
				}
			case "apiserver_storage_consistency_checks_total":
				if f.labels["status"] != "success" {
					t.Errorf("server %s: %v checks of the cache: %v", s.name, f.value, f.labels)
				}
			}
		}
		if s.streams() != (calls["RangeStream"] > 0) {
			t.Errorf("server %s: %v calls of RangeStream, which does not match the configuration", s.name, calls["RangeStream"])
		}
		t.Logf("server %s made these calls to the store: %v", s.name, calls)
	}
}

// Patterns of log messages.
var (
	aboutStore = regexp.MustCompile(`etcd|rpc error|watch chan error|mvcc|grpc|transport:|storage error`)
	// Errors that the tests cause on purpose, with oversized requests and compactions.
	// kube-apiserver logs the "digest" error if it compares its watch cache with the store at a
	// revision that a test has compacted.
	intentional = regexp.MustCompile(`etcdserver: (request is too large|mvcc: required revision has been compacted)|` +
		`failed calculating etcd digest: The resourceVersion for the provided list is too old`)
	// Errors that are permitted while members are stopped.
	permittedDuringOutage = regexp.MustCompile(`connection (refused|reset by peer|error)|broken pipe|EOF|` +
		`code = (Unavailable|DeadlineExceeded|Canceled)|context (deadline exceeded|canceled)|etcdserver: (leader changed|no leader|request timed out)`)
)

// Formats of log lines: of klog, and of the etcd client.
var (
	klogLine   = regexp.MustCompile(`^[WEF](\d{4} \d\d:\d\d:\d\d\.\d{6}) `)
	clientLine = regexp.MustCompile(`^\{"level":"(?:warn|error|fatal)","ts":"([^"]+)"`)
)

// window is a period in which members of the store were stopped.
type window struct{ from, to time.Time }

// testLogs checks that the servers logged no errors of the store, except connection
// errors while members were stopped.
func testLogs(t *testing.T, servers []*server, windows []window) {
	for _, s := range servers {
		file, err := os.Open(s.log())
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		excused, lines := 0, bufio.NewScanner(file)
		for lines.Buffer(nil, 1<<20); lines.Scan(); {
			when, err := storeError(lines.Text())
			switch {
			case err != nil:
				t.Errorf("server %s: %v: %s", s.name, err, lines.Text())
			case when.IsZero():
			case during(windows, when) && permittedDuringOutage.MatchString(lines.Text()):
				excused++
			default:
				t.Errorf("server %s: %s", s.name, lines.Text())
			}
		}
		if err := lines.Err(); err != nil {
			t.Error(err)
		}
		t.Logf("server %s: %d permitted log messages about the store while members were stopped", s.name, excused)
	}
}

// storeError returns the time of a log line that reports a problem with the store.
func storeError(line string) (when time.Time, err error) {
	if !aboutStore.MatchString(line) || intentional.MatchString(line) {
		return when, nil
	}
	if m := klogLine.FindStringSubmatch(line); m != nil {
		return time.Parse("2006 0102 15:04:05.000000", fmt.Sprint(time.Now().UTC().Year(), " ", m[1]))
	}
	if m := clientLine.FindStringSubmatch(line); m != nil {
		return time.Parse("2006-01-02T15:04:05.000000Z0700", m[1])
	}
	return when, nil
}

func during(windows []window, when time.Time) bool {
	for _, w := range windows {
		if !when.Before(w.from) && !when.After(w.to) {
			return true
		}
	}
	return false
}
