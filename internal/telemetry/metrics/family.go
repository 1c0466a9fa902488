package metrics

import (
	"math"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/kv"
)

// Kind is the type of a metric.
type Kind uint8

// A Counter never decreases while the process runs. A Gauge can increase and decrease.
// A Histogram contains durations.
const (
	Counter Kind = iota
	Gauge
	Histogram
)

// String returns the name that Prometheus uses.
func (k Kind) String() string { return [...]string{"counter", "gauge", "histogram"}[k] }

// Family describes one metric and how it is read.
type Family struct {
	// Name and Help are the name and the help text in Prometheus. Labels contains the label names.
	Name, Help string
	Kind       Kind
	Labels     []string
	// Topic is the title of the section of the manual that lists the metric.
	Topic string

	// Exactly one of these functions is set: value for a metric with one value, values for a metric
	// with labels, and histograms for a histogram.
	value      func(s *sample) float64
	values     func(s *sample, put func(v float64, labels ...string))
	histograms func(s *sample, put func(d *kv.DurationHistogram, labels ...string))
}

// Families returns all metrics of a server, in the order of the documentation. The
// metrics of the process and of the Go runtime are not included.
func Families() []Family { return slices.Clone(families) }

// families contains all metrics of this package.
var families = slices.Concat(clusterFamilies, stateFamilies, ruleFamilies, backupFamilies, historyFamilies, serviceFamilies, httpFamilies,
	etcdFamilies, grpcFamilies, etcdRequestFamilies, etcdUnusedFamilies)

func (f *Family) collect(s *sample, desc *prometheus.Desc, to chan<- prometheus.Metric) {
	kind := prometheus.CounterValue
	if f.Kind == Gauge {
		kind = prometheus.GaugeValue
	}
	put := func(v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(desc, kind, v, validLabels(labels)...)
	}
	switch {
	case f.value != nil:
		put(f.value(s))
	case f.values != nil:
		f.values(s, put)
	default:
		f.histograms(s, func(d *kv.DurationHistogram, labels ...string) {
			to <- &histogram{desc, d, prometheus.MakeLabelPairs(desc, validLabels(labels))}
		})
	}
}

// validLabels replaces invalid UTF-8 in labels, for example in a member name. Prometheus rejects
// the whole response otherwise.
func validLabels(labels []string) []string {
	for i := range labels {
		labels[i] = strings.ToValidUTF8(labels[i], "\uFFFD")
	}
	return labels
}

type histogram struct {
	desc   *prometheus.Desc
	d      *kv.DurationHistogram
	labels []*dto.LabelPair
}

func (h *histogram) Desc() *prometheus.Desc { return h.desc }

// The bucket bounds of classic histograms are powers of two, from 2^firstBoundExponent ms (62.5 µs)
// to 2^lastBoundExponent ms (8.192 s). The bounds of 1 ms and more are the same as in etcd's disk
// histograms.
const firstBoundExponent, lastBoundExponent = -4, 13

func (h *histogram) Write(out *dto.Metric) error {
	out.Label = h.labels
	sum := h.d.Sum.Seconds()
	p := &dto.Histogram{SampleSum: &sum, SampleCount: new(h.d.Count())}
	below, next := uint64(0), firstBoundExponent
	for i, n := range h.d.Counts {
		below += n
		if bound := math.Ldexp(0.001, next); next <= lastBoundExponent && kv.DurationBucketBound(i) == bound {
			p.Bucket = append(p.Bucket, &dto.Bucket{CumulativeCount: new(below), UpperBound: new(bound)})
			next++
		}
	}
	addNativeBuckets(p, h.d)
	out.Histogram = p
	return nil
}

// nativeSchema is the resolution of native histograms: 2^3 buckets per power of two.
const nativeSchema = 3

// addNativeBuckets copies the counts of a duration histogram to a Prometheus native histogram. Our
// histogram has extra bucket bounds at 1 ms, 2 ms, 4 ms and so on. The two buckets around each
// extra bound are merged.
//
// Source: Prometheus, "Native Histograms" (specification); client_model, metrics.proto.
func addNativeBuckets(p *dto.Histogram, d *kv.DurationHistogram) {
	p.Schema, p.ZeroThreshold, p.ZeroCount = proto.Int32(nativeSchema), new(kv.DurationBucketBound(0)), new(d.Counts[0])
	base := int32(math.Round(math.Log2(kv.DurationBucketBound(0)))) << nativeSchema
	last, before, pending := base, int64(0), uint64(0)
	for i, n := range d.Counts[1:] {
		pending += n
		const cells = 9
		if i%cells == 0 && i+2 < len(d.Counts) {
			continue // the next bucket of d belongs to the same native bucket
		}
		bucket := base + int32(i/cells)<<nativeSchema + int32(max(1, i%cells))
		if pending > 0 {
			if k := len(p.PositiveSpan); k > 0 && bucket == last+1 {
				*p.PositiveSpan[k-1].Length++
			} else {
				offset := bucket - last - 1
				if k == 0 {
					offset = bucket
				}
				p.PositiveSpan = append(p.PositiveSpan, &dto.BucketSpan{Offset: new(offset), Length: proto.Uint32(1)})
			}
			p.PositiveDelta = append(p.PositiveDelta, int64(pending)-before)
			before, last, pending = int64(pending), bucket, 0
		}
	}
	if len(p.PositiveSpan) == 0 { // a histogram without spans would be read as a classic one
		p.PositiveSpan = []*dto.BucketSpan{{Offset: proto.Int32(0), Length: proto.Uint32(0)}}
	}
}
