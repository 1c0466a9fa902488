package service

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/internal/text/duration"
)

// Check is a health check. Up to three members execute the check, and the majority decides the
// state of the instance. Only URL is required.
type Check struct {
	// URL contains the type and the target of the check:
	//   - tcp://HOST:PORT succeeds if the port accepts a connection.
	//   - http://HOST:PORT/PATH and https://… succeed if the request returns a status of 200
	//     to 299.
	//   - grpc://HOST:PORT/SERVICE and grpcs://… succeed if gRPC's health service returns SERVING.
	//     SERVICE is optional.
	//
	// A registration also accepts the short forms "tcp", "grpc" and "/PATH" (HTTP). These forms use
	// the address and the port of the instance.
	URL string `json:"url"`
	// Interval is the time between two runs of the health check by the same member, at least 100
	// ms; default 5 s.
	Interval time.Duration `json:"interval,omitempty"`
	// Timeout is the time limit of one execution of the check, at most 30 s; default 2 s.
	Timeout time.Duration `json:"timeout,omitempty"`
	// UpAfter is the number of consecutive successes that mark the instance as up; default 2.
	UpAfter int `json:"up_after,omitempty"`
	// DownAfter is the number of consecutive failures that mark the instance as down; default 3.
	// For a new instance that has not been up, one failure suffices.
	DownAfter int `json:"down_after,omitempty"`
	// RemoveAfter is the time after which the members deregister an instance that is down; 0 means
	// never.
	RemoveAfter time.Duration `json:"remove_after,omitempty" input:"zero"`
	// If SkipVerify is true, the check accepts any TLS certificate of the target.
	SkipVerify bool `json:"skip_verify,omitempty"`
	// Method is the method of an HTTP check, GET or HEAD; default GET.
	Method string `json:"method,omitempty"`
	// Headers contains the headers of an HTTP check, one per line, as in "Host:
	// example.com\nAuthorization: Bearer 123". In JSON, it is an object. Only callers that may read
	// the keys below [CheckPrefix] can read the headers.
	Headers string `json:"headers,omitempty"`
	// CACert contains the certificates, in the PEM format, of the authorities that a check with TLS
	// trusts. By default, the check trusts the authorities of the member's machine.
	CACert string `json:"ca_cert,omitempty"`
	// ServerName is the TLS server name (SNI) of the health check. The server's certificate must
	// contain this name. The default is the host of the URL.
	ServerName string `json:"server_name,omitempty"`
}

// Limits and defaults of a check.
const (
	minInterval, defaultInterval     = 100 * time.Millisecond, 5 * time.Second
	maxTimeout, defaultTimeout       = 30 * time.Second, 2 * time.Second
	defaultUpAfter, defaultDownAfter = 2, 3
)

// ParseCheck decodes the value of a key below [CheckPrefix]. It sets the missing fields to their
// defaults.
func ParseCheck(value []byte) (Check, error) {
	var c Check
	if err := decode(value, &c); err != nil {
		return c, err
	}
	return c.complete("")
}

// complete validates the health check and fills in its defaults. hostPort is the address of the
// service instance, or "" if unknown.
func (c Check) complete(hostPort string) (Check, error) {
	// Expand a short URL, such as "tcp" or "/health", with hostPort. If hostPort is empty, a short
	// URL is rejected below.
	switch {
	case hostPort == "":
	case c.URL == "tcp", c.URL == "grpc", c.URL == "grpcs", c.URL == "http", c.URL == "https":
		c.URL += "://" + hostPort
	case strings.HasPrefix(c.URL, "/"):
		c.URL = "http://" + hostPort + c.URL
	}
	c.Interval, c.Timeout = cmp.Or(c.Interval, defaultInterval), cmp.Or(c.Timeout, defaultTimeout)
	c.UpAfter, c.DownAfter = cmp.Or(c.UpAfter, defaultUpAfter), cmp.Or(c.DownAfter, defaultDownAfter)
	switch {
	case len(c.URL) > MaxValue/8:
		return c, invalidf("the URL of the check has %d bytes, and the limit is %d", len(c.URL), MaxValue/8)
	case c.Interval < minInterval:
		return c, invalidf("invalid interval %v of the check: must be at least %v", c.Interval, minInterval)
	case c.Timeout < time.Millisecond || c.Timeout > maxTimeout:
		return c, invalidf("invalid timeout %v of the check: must be 1ms to %v", c.Timeout, maxTimeout)
	case c.UpAfter < 0 || c.DownAfter < 0:
		return c, invalidf("invalid threshold %d of the check: must be at least 1", min(c.UpAfter, c.DownAfter))
	case c.RemoveAfter < 0:
		return c, invalidf("invalid time %v after which a failed instance is removed: must not be negative", c.RemoveAfter)
	}
	if _, _, err := c.Target(); err != nil {
		return c, err
	}
	err := c.completeHTTP()
	return c, err
}

// defaultPorts maps each URL scheme of a check to its default port. The port is 0 if the URL must
// contain a port.
var defaultPorts = map[string]uint64{"tcp": 0, "grpc": 0, "grpcs": 0, "http": 80, "https": 443}

// Target returns the host and the port to which the check connects. It returns an error if the URL
// is invalid, or if the URL contains an address to which health checks must not connect.
func (c Check) Target() (host string, port uint16, err error) {
	u, err := url.Parse(c.URL)
	if err != nil {
		u = &url.URL{}
	}
	number, known := defaultPorts[u.Scheme]
	if !known || u.Hostname() == "" {
		return "", 0, invalidf("invalid check %s: must be tcp://HOST:PORT, http://HOST:PORT/PATH or grpc://HOST:PORT "+
			"(with TLS: https, grpcs)", quoteURL(c.URL))
	}
	if u.Port() != "" {
		number, err = strconv.ParseUint(u.Port(), 10, 16)
	}
	if err != nil || number == 0 {
		return "", 0, invalidf("invalid check %s: the port must be 1 to 65535", quoteURL(c.URL))
	}
	if addr, err := netip.ParseAddr(u.Hostname()); err == nil {
		if err := target.CheckAddr(addr); err != nil {
			return "", 0, invalidf("invalid check: %w", err)
		}
	}
	if host, err = parseHost(u.Hostname()); err != nil {
		return "", 0, invalidf("invalid check: %w", err)
	}
	return host, uint16(number), nil
}

// hasSameTarget reports whether two valid checks test the same scheme, host, port and path. The
// rest of a URL does not count, because it often contains a secret that is rotated.
func (c Check) hasSameTarget(other Check) bool {
	a, _ := url.Parse(c.URL)
	b, _ := url.Parse(other.URL)
	return a.Scheme == b.Scheme && a.Host == b.Host && a.Path == b.Path
}

// quoteURL is like [quote], but omits the user name, the password and the query. The URL can be
// invalid.
func quoteURL(text string) string {
	shown, _, hasQuery := strings.Cut(text, "?")
	if at := strings.LastIndexByte(text, '@'); at >= 0 {
		at = min(at, len(shown)) // an @ after the ? can belong to the query, or end a password
		scheme, _, found := strings.Cut(shown[:at], "://")
		shown = "…" + shown[at:]
		if found {
			shown = scheme + "://" + shown
		}
	}
	if hasQuery {
		shown += "?…"
	}
	return quote(shown)
}

type jsonCheck struct {
	URL         string       `json:"url"`
	Interval    jsonDuration `json:"interval,omitempty"`
	Timeout     jsonDuration `json:"timeout,omitempty"`
	UpAfter     int          `json:"up_after,omitempty"`
	DownAfter   int          `json:"down_after,omitempty"`
	RemoveAfter jsonDuration `json:"remove_after,omitempty"`
	SkipVerify  bool         `json:"skip_verify,omitempty"`

	Method     string            `json:"method,omitempty"`
	Headers    map[string]string `json:"headers,omitempty"`
	CACert     string            `json:"ca_cert,omitempty"`
	ServerName string            `json:"server_name,omitempty"`
}

// MarshalJSON writes durations as strings such as "5s".
func (c Check) MarshalJSON() ([]byte, error) {
	headers, err := parseHeaders(c.Headers)
	if err != nil {
		return nil, err
	}
	return json.Marshal(jsonCheck{
		c.URL, jsonDuration(c.Interval), jsonDuration(c.Timeout), c.UpAfter, c.DownAfter, jsonDuration(c.RemoveAfter), c.SkipVerify,
		c.Method, headers, c.CACert, c.ServerName,
	})
}

// UnmarshalJSON rejects unknown fields, because a misspelled field would change the result of the
// check.
func (c *Check) UnmarshalJSON(text []byte) error {
	if deepjson.IsDeep(text) {
		return invalidf("the check has more than %d nested objects and arrays", deepjson.MaxDepth)
	}
	var j jsonCheck
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&j); err != nil {
		if field, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
			return invalidf("unknown field %.80s in the check: "+
				"the fields are url, interval, timeout, up_after, down_after, remove_after, skip_verify, "+
				"method, headers, ca_cert and server_name", field)
		}
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok { // package json adds no path
			wrong.Field = strings.TrimSuffix("check."+wrong.Field, ".")
		}
		return err
	}
	headers := map[string]string{}
	for name, value := range j.Headers { // the order does not matter: each invalid entry is an error
		if err := addHeader(headers, name, value); err != nil {
			return err
		}
	}
	*c = Check{
		j.URL, time.Duration(j.Interval), time.Duration(j.Timeout), j.UpAfter, j.DownAfter, time.Duration(j.RemoveAfter), j.SkipVerify,
		j.Method, formatHeaders(headers), j.CACert, j.ServerName,
	}
	return nil
}

// jsonDuration is a duration such as "5s". A number without a unit means seconds.
type jsonDuration time.Duration

func (d jsonDuration) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

func (d *jsonDuration) UnmarshalJSON(text []byte) error {
	s := strings.Trim(string(text), `"`)
	if s == "null" {
		return nil
	}
	parsed, err := duration.ParseOrSeconds(s)
	if err != nil {
		return invalidf("invalid duration %s in the check: write a number with a unit, such as \"5s\"", quote(s))
	}
	*d = jsonDuration(parsed)
	return nil
}
