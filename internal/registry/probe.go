package registry

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/service"
)

// errLocalFailure means that a health check failed for a local reason; the instance may be healthy.
var errLocalFailure = errors.New("this machine has no free file descriptor")

// maxReason limits the bytes of a health check error, which can contain text from the instance.
const maxReason = 200

// currentTime matches the timestamp in the error for an expired certificate, so that it can be
// removed. The error text should be stable; see [thresholds.isOutdatedBy].
var currentTime = regexp.MustCompile(`current time \S+ is`)

// runProbe executes the health check c once; c must be valid. It returns nil if the checked service
// is healthy. The last argument lists the addresses and ports of the cluster's own members.
// runProbe refuses to connect to these ports.
func runProbe(ctx context.Context, c service.Check, members []target.Host) error {
	var d net.Dialer
	return prober{members, net.DefaultResolver.LookupNetIP, d.DialContext}.run(ctx, c)
}

// prober contains the functions that access the network, so that unit tests can replace these
// functions.
type prober struct {
	members []target.Host
	lookup  func(ctx context.Context, network, host string) ([]netip.Addr, error)
	dial    func(ctx context.Context, network, addr string) (net.Conn, error)
}

func (p prober) run(ctx context.Context, c service.Check) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	err := p.test(ctx, c)
	if wrapped := (*url.Error)(nil); errors.As(err, &wrapped) {
		err = wrapped.Err // readers of the service may have no permission to read the URL
	}
	switch {
	case err == nil:
		return nil
	case posix.LacksDescriptors(err):
		return errLocalFailure
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no response within %v %s", c.Timeout, phaseOf(err))
	case currentTime.MatchString(err.Error()):
		err = errors.New(currentTime.ReplaceAllString(err.Error(), "the current time is"))
	}
	if text := err.Error(); len(text) > maxReason {
		return errors.New(strings.ToValidUTF8(text[:maxReason/2]+"…"+text[len(text)-maxReason/2:], ""))
	}
	return err
}

// phaseOf says what a check was waiting for when it timed out.
func phaseOf(err error) string {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return "to the DNS lookup"
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return "to the connection attempt"
	}
	return "on an open connection"
}

func (p prober) test(ctx context.Context, c service.Check) error {
	host, port, err := c.Target()
	if err != nil {
		return err
	}
	conn, err := p.connect(ctx, host, port)
	if err != nil {
		return err
	}
	defer conn.Close()
	// The body of a response with status 101 ignores ctx, so only this ends the read.
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	u, _ := url.Parse(c.URL) // c.Target has validated the URL
	switch u.Scheme {
	case "http", "https":
		return testHTTP(ctx, newProbeClient(conn, c, false), c, u)
	case "grpc", "grpcs":
		return testGRPC(ctx, newProbeClient(conn, c, true), u)
	}
	return nil
}

// connect resolves the host once, validates all its addresses, and connects to one of these
// addresses.
func (p prober) connect(ctx context.Context, host string, port uint16) (conn net.Conn, err error) {
	addrs, err := p.resolve(ctx, host)
	if err != nil {
		return nil, err
	}
	if err := target.CheckPort(p.members, host, port); err != nil {
		return nil, err
	}
	for _, addr := range addrs {
		if err := target.CheckAddr(addr); err != nil {
			return nil, err
		}
		if err := target.CheckPort(p.resolveMembers(ctx, port), addr.String(), port); err != nil {
			return nil, err
		}
	}
	deadline, _ := ctx.Deadline()
	for i, addr := range addrs { // each address receives an equal share of the remaining time
		ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(addrs)-i))
		conn, err = p.dial(ctx, "tcp", netip.AddrPortFrom(addr.Unmap(), port).String())
		cancel()
		if err == nil {
			break
		}
	}
	return conn, err
}

func (p prober) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{addr}, nil
	}
	addrs, err := p.lookup(ctx, "ip", host)
	if err == nil && len(addrs) == 0 {
		err = fmt.Errorf("the host name %s has no address", host)
	}
	return addrs, err
}

// resolveMembers returns the addresses of the cluster members that listen on the given port. If a
// member is listed with a host name, the result includes the IP addresses of that name.
func (p prober) resolveMembers(ctx context.Context, port uint16) []target.Host {
	resolved := target.Host{Ports: []uint16{port}}
	for _, m := range p.members {
		if !slices.Contains(m.Ports, port) {
			continue
		}
		for _, host := range m.Addrs {
			resolved.AddHost(host)
			addrs, _ := p.resolve(ctx, host) // a name without an address matches no target
			for _, addr := range addrs {
				resolved.AddHost(addr.String())
			}
		}
	}
	if len(resolved.Addrs) == 0 {
		return nil
	}
	return []target.Host{resolved}
}

// newProbeClient returns an HTTP client for one request on an open connection. The client cannot
// open another connection, uses no proxy, and follows no redirect.
func newProbeClient(conn net.Conn, c service.Check, http2 bool) *http.Client {
	unused := make(chan net.Conn, 1)
	unused <- conn
	close(unused)
	t := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			if conn, ok := <-unused; ok {
				return conn, nil
			}
			return nil, errors.New("the target has closed the connection")
		},
		TLSClientConfig:   tlsConfig(c),
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10, Protocols: new(http.Protocols),
	}
	t.Protocols.SetHTTP1(!http2)
	t.Protocols.SetHTTP2(http2)
	t.Protocols.SetUnencryptedHTTP2(http2)
	return &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

func tlsConfig(c service.Check) *tls.Config {
	cfg := &tls.Config{ServerName: c.ServerName, MinVersion: tls.VersionTLS12}
	cfg.InsecureSkipVerify = c.SkipVerify
	if c.CACert != "" {
		cfg.RootCAs = x509.NewCertPool()
		cfg.RootCAs.AppendCertsFromPEM([]byte(c.CACert))
	}
	return cfg
}

const userAgent = "concord-health-check"

func testHTTP(ctx context.Context, client *http.Client, c service.Check, u *url.URL) error {
	var responded atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotFirstResponseByte: func() { responded.Store(true) }})
	request, err := http.NewRequestWithContext(ctx, cmp.Or(c.Method, http.MethodGet), u.String(), nil)
	if err != nil {
		return err
	}
	request.Header.Set("User-Agent", userAgent)
	for line := range strings.Lines(c.Headers) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		request.Header.Set(name, value)
	}
	request.Host = cmp.Or(request.Header.Get("Host"), request.Host)
	hideResponse := func(err error) error {
		mayQuoteResponse := err != nil && responded.Load() && !errors.Is(err, errNoResponse)
		if mayQuoteResponse && mayContainSecret(request) {
			return errors.New("the response is incomplete or not valid HTTP")
		}
		return err
	}
	response, err := send(client, request)
	if err != nil {
		return hideResponse(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxBody))
	switch response.StatusCode / 100 {
	case 2:
		return hideResponse(err)
	case 3:
		return fmt.Errorf("HTTP status %d%s; health checks do not follow redirects", response.StatusCode, redirectTarget(request, response))
	}
	text := oneLine(body)
	if text == "" || mayContainSecret(request) {
		return fmt.Errorf("HTTP status %d", response.StatusCode)
	}
	return fmt.Errorf("HTTP status %d: %s", response.StatusCode, text)
}

var errNoResponse = errors.New("the target has closed the connection without a response, and may expect TLS or have crashed")

// send is like client.Do, but explains how a TLS server reacts to a plain request.
func send(client *http.Client, request *http.Request) (*http.Response, error) {
	response, err := client.Do(request)
	if err == nil || request.URL.Scheme != "http" {
		return response, err
	}
	_, isReset := errors.AsType[*net.OpError](err)
	isTLSAlert := strings.Contains(err.Error(), `"\x15\x03`)
	if isReset || isTLSAlert || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errNoResponse
	}
	return nil, err
}

// redirectTarget returns " to SCHEME://HOST", or "". A path can contain a secret.
func redirectTarget(request *http.Request, response *http.Response) string {
	to, err := url.Parse(response.Header.Get("Location"))
	if err != nil || to.Host == "" || mayContainSecret(request) {
		return ""
	}
	return " to " + (&url.URL{Scheme: to.Scheme, Host: to.Host}).String()
}

// maxBody is how many bytes of a response body a health check reads at most. They must arrive
// within the timeout of the check.
const maxBody = 4 << 10

// mayContainSecret reports whether the reason of a failure must omit all text of the response. A
// response can repeat its request, and all readers of the service see the reason.
func mayContainSecret(r *http.Request) bool {
	others := r.Header.Clone()
	others.Del("Host")
	if others.Get("User-Agent") == userAgent {
		others.Del("User-Agent")
	}
	return len(others) > 0 || r.URL.User != nil || r.URL.RawQuery != ""
}

// oneLine replaces each sequence of spaces and unprintable characters by one space.
func oneLine(body []byte) string {
	separates := func(r rune) bool { return r == ' ' || r == utf8.RuneError || !unicode.IsPrint(r) }
	return strings.Join(strings.FieldsFunc(string(body), separates), " ")
}
