package metrics

import (
	"google.golang.org/grpc/codes"

	"github.com/concord-kv/concord/kv"
)

// HTTP is the service name under which [Metrics.MethodStats] counts the requests to Concord's HTTP
// API.
const HTTP = "http"

// AddRoute adds counters for a route of the HTTP API, such as GET /v1/keys.
func (m *Metrics) AddRoute(route string) *Method {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := newMethod(HTTP, route, unary)
	m.routes = append(m.routes, c)
	return c
}

// HTTPCode returns the code for [Method.End] after a response with this HTTP status.
func HTTPCode(status int) codes.Code {
	switch {
	case status < 400:
		return codes.OK
	case status < 500:
		return codes.InvalidArgument
	}
	return codes.Unavailable
}

var httpFamilies = []Family{
	{
		Name:   "concord_http_requests_total",
		Help:   "Requests to Concord's HTTP API, by route and result: ok, invalid (status 400 to 499) or failed (status 500 and above).",
		Labels: []string{"route", "result"}, Topic: topicServer,
		values: func(s *sample, put func(v float64, labels ...string)) {
			for i := range s.routes {
				c := &s.routes[i]
				results := map[codes.Code]string{codes.OK: "ok", codes.InvalidArgument: "invalid", codes.Unavailable: "failed"}
				for code, result := range results { // the order does not matter: each value has its own labels
					if n := c.endedCalls[code]; n > 0 {
						put(float64(n), c.name, result)
					}
				}
			}
		},
	},
	{
		Name: "concord_http_request_seconds", Kind: Histogram,
		Help:   "Duration of requests to Concord's HTTP API, by route. For an event stream, the time until it started.",
		Labels: []string{"route"}, Topic: topicServer,
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			for i := range s.routes {
				c := &s.routes[i]
				if d := c.durations.Load(); d.Count() > 0 {
					put(&d, c.name)
				}
			}
		},
	},
}
