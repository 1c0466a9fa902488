// Package metrics exports the metrics of a member to Prometheus: the member's status and
// statistics, the counters of its server and the counters of its events. Values are
// computed only when Prometheus requests them.
//
// Each metric has one entry in the tables of this package. The tables are also the source
// of the metric list in docs/reference/telemetry.md.
package metrics

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/concord-kv/concord/kv"
)

// Source provides the data for the metrics. Each of its functions is called once per scrape. The
// field Member may be nil; the member's statistics are then 0.
type Source struct {
	Status func() kv.Status
	Member func() kv.Stats
	Server func() Server
}

// Server contains the values of a server.
type Server struct {
	// EtcdVersion is the etcd version whose API the server implements, as x.y.z.
	EtcdVersion string
	// Connections is the number of open connections. Received and Sent are the numbers
	// of bytes on gRPC connections.
	Connections    int64
	Received, Sent uint64
	// Healthy and Unhealthy are the numbers of positive and negative responses of /health.
	Healthy, Unhealthy uint64
	// AuthRevision is the revision of users and roles.
	AuthRevision uint64
	// Quota is the storage quota in bytes; 0 means no quota.
	Quota int64
	// CertificateExpiry is when the server certificate for clients expires; zero without TLS.
	CertificateExpiry time.Time
}

// Metrics exports the metrics of one member. Its methods are safe for concurrent use.
type Metrics struct {
	// Set by New, then read only.
	source   Source
	events   *Events
	registry *prometheus.Registry
	// Both fields serve the metrics over HTTP. The handler in the field restricted omits the names
	// and prefixes of stored keys.
	handler, restricted http.Handler

	descs []*prometheus.Desc // descs[i] describes families[i]

	mu      sync.Mutex
	methods []*Method
	routes  []*Method // of the HTTP API
}

// New returns the metrics of a member. They include the standard metrics of the process
// and of the Go runtime.
func New(source Source) *Metrics {
	m := &Metrics{source: source, events: new(Events), registry: prometheus.NewPedanticRegistry()}
	for i := range families {
		f := &families[i]
		m.descs = append(m.descs, prometheus.NewDesc(f.Name, f.Help, f.Labels, nil))
	}
	m.registry.MustRegister(m, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	options := promhttp.HandlerOpts{EnableOpenMetrics: true, CoalesceGather: true}
	m.handler = promhttp.InstrumentMetricHandler(m.registry, promhttp.HandlerFor(m.registry, options))
	m.restricted = promhttp.InstrumentMetricHandler(m.registry, promhttp.HandlerFor(prometheus.GathererFunc(m.gatherRestricted), options))
	return m
}

// Events returns the event counters. Register their Observer with the member.
func (m *Metrics) Events() *Events { return m.events }

// ServeHTTP returns the current metrics. The Accept header selects Prometheus's text format,
// OpenMetrics or protocol buffers. Only protocol buffers contain native histograms.
func (m *Metrics) ServeHTTP(w http.ResponseWriter, r *http.Request) { m.handler.ServeHTTP(w, r) }

// ServeRestricted is like ServeHTTP, but hides the key prefixes of quotas. It is for clients that
// have no right to see them.
func (m *Metrics) ServeRestricted(w http.ResponseWriter, r *http.Request) {
	m.restricted.ServeHTTP(w, r)
}

func (m *Metrics) gatherRestricted() ([]*dto.MetricFamily, error) {
	all, err := m.Gather()
	for _, f := range all {
		if f.GetName() == quotaUsedRatio {
			hidePrefixes(f)
		}
	}
	return all, err
}

func (m *Metrics) Gather() ([]*dto.MetricFamily, error) { return m.registry.Gather() }

// WriteText writes the metrics in the text format of Prometheus. It omits the quota metrics,
// because they reveal key prefixes.
func (m *Metrics) WriteText(w io.Writer) error {
	all, err := m.Gather()
	all = slices.DeleteFunc(all, func(f *dto.MetricFamily) bool { return strings.HasPrefix(f.GetName(), "concord_quota_") })
	for i := 0; i < len(all) && err == nil; i++ {
		_, err = expfmt.MetricFamilyToText(w, all[i])
	}
	return err
}

func (m *Metrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range m.descs {
		to <- d
	}
}

func (m *Metrics) Collect(to chan<- prometheus.Metric) {
	s := &sample{now: time.Now(), events: m.events}
	s.methods, s.routes = m.counts()
	s.status = m.source.Status()
	if m.source.Member != nil {
		s.member = m.source.Member()
		makeNamesValid(s.member.Peers)
	}
	s.server = m.source.Server()
	for i := range families {
		families[i].collect(s, m.descs[i], to)
	}
}

// sample contains the values that are read for one request to the metrics endpoint.
type sample struct {
	now     time.Time
	status  kv.Status
	member  kv.Stats
	server  Server
	events  *Events
	methods []methodCounts
	routes  []methodCounts
}

// makeNamesValid replaces invalid UTF-8 in the names of peers. It clears the name of a peer if an
// earlier peer in the list has the same name, because two metrics must not have the same labels.
func makeNamesValid(peers []kv.PeerStats) {
	seen := map[string]bool{}
	for i := range peers {
		peers[i].Name = strings.ToValidUTF8(peers[i].Name, "\uFFFD")
		if seen[peers[i].Name] {
			peers[i].Name = ""
		}
		seen[peers[i].Name] = true
	}
}
