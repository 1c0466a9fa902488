//go:build unix

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// fault is what happens to one call.
type fault string

const (
	lostResponse fault = "lost response"
	lateResponse fault = "late response"
	// proxyError replaces the response by the status 502.
	proxyError fault = "error from a proxy"
	// lateRequest responds with the status 504, and keeps the request for [faultProxy.deliverLate].
	lateRequest fault = "late request"
)

// lateness is longer than the time after which a library gives up an attempt (2 s), and shorter
// than the time that a stopped command has for its cleanup (5 s).
const lateness = 3 * time.Second

// faultProxy is a reverse proxy for HTTP and gRPC between one actor and a member.
type faultProxy struct {
	// Set before start, then read only.
	fault  fault
	target int // the number of the call that has the fault, from 1
	// writeOnly rejects the reads of the HTTP API.
	writeOnly bool
	withTLS   bool
	// beforeResponse is called after the member has executed a call. It can block, or be nil.
	beforeResponse func()

	member       atomic.Pointer[string] // its address
	server       *httptest.Server
	http1, http2 http.Transport
	// down breaks all new calls. If refusing is set, they receive the status 403.
	down, refusing atomic.Bool
	requests       atomic.Int64 // of all kinds

	mu    sync.Mutex
	calls []string // without watches
	late  *http.Request
}

func (p *faultProxy) start(member string) {
	p.member.Store(&member)
	p.http2.Protocols = new(http.Protocols)
	p.http2.Protocols.SetUnencryptedHTTP2(true)
	p.server = httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: *p.member.Load()}) },
		Transport:    p,
		ErrorLog:     log.New(io.Discard, "", 0),
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	if p.withTLS {
		p.server.EnableHTTP2 = true
		p.server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
		p.server.Config.ErrorLog = log.New(io.Discard, "", 0)
		p.server.StartTLS()
		return
	}
	p.server.Config.Protocols = new(*p.http2.Protocols)
	p.server.Config.Protocols.SetHTTP1(true)
	p.server.Start()
}

func (p *faultProxy) close() {
	p.server.Close()
	p.http1.CloseIdleConnections()
	p.http2.CloseIdleConnections()
}

// RoundTrip forwards a request. An error breaks the connection or the stream of the actor.
func (p *faultProxy) RoundTrip(r *http.Request) (*http.Response, error) {
	p.requests.Add(1)
	switch {
	case p.down.Load():
		return nil, io.ErrUnexpectedEOF
	case p.refusing.Load(), p.writeOnly && r.Method == http.MethodGet:
		return errorPage(http.StatusForbidden), nil
	case r.URL.Path == extension.CombinedMethod: // this stream would hide the calls
		return errorPage(http.StatusNotFound), nil
	case path.Base(r.URL.Path) == "MemberList": // a command would bypass the proxy
		return emptyMessage(), nil
	case strings.EqualFold(path.Base(r.URL.Path), "watch"):
		return p.transport(r).RoundTrip(r)
	}
	if err := buffer(&r.Body); err != nil {
		return nil, err
	}
	f := p.record(r)
	if f == lateRequest {
		return errorPage(http.StatusGatewayTimeout), nil
	}
	response, err := p.execute(r)
	if err != nil {
		return nil, err
	}
	if p.beforeResponse != nil {
		p.beforeResponse()
	}
	switch f {
	case lostResponse:
		return nil, io.ErrUnexpectedEOF
	case proxyError:
		return errorPage(http.StatusBadGateway), nil
	case lateResponse:
		return response, cluster.Pause(r.Context(), lateness)
	}
	return response, nil
}

// record counts a call, and returns its fault or "".
func (p *faultProxy) record(r *http.Request) fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, r.Method+" "+r.URL.Path)
	if len(p.calls) != p.target {
		return ""
	}
	if p.fault == lateRequest {
		p.late = r.Clone(context.Background())
	}
	return p.fault
}

func (p *faultProxy) recorded() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls
}

// deliverLate lets the member execute the request that the proxy has kept, if there is one.
func (p *faultProxy) deliverLate(ctx context.Context) error {
	p.mu.Lock()
	late := p.late
	p.mu.Unlock()
	if late == nil {
		return nil
	}
	_, err := p.execute(late.WithContext(ctx))
	return err
}

// execute returns the complete response of the member.
func (p *faultProxy) execute(r *http.Request) (*http.Response, error) {
	response, err := p.transport(r).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if response.Header.Get("Grpc-Status") != "" { // gRPC expects an error in the last frame
		response.Trailer = response.Header.Clone()
		response.Trailer.Del("Content-Type")
	}
	return response, buffer(&response.Body)
}

func (p *faultProxy) transport(r *http.Request) *http.Transport {
	if r.ProtoMajor == 2 {
		return &p.http2
	}
	return &p.http1
}

// buffer replaces a body by a copy in memory.
func buffer(body *io.ReadCloser) error {
	if *body == nil {
		return nil
	}
	defer (*body).Close()
	data, err := io.ReadAll(*body)
	*body = io.NopCloser(bytes.NewReader(data))
	return err
}

func errorPage(status int) *http.Response {
	page := strings.NewReader("<h1>" + http.StatusText(status) + "</h1>")
	return &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {"text/html"}}, Body: io.NopCloser(page)}
}

// emptyMessage returns a successful response of gRPC.
func emptyMessage() *http.Response {
	const prefixBytes = 5
	return &http.Response{
		StatusCode: http.StatusOK,
		Header:     http.Header{"Content-Type": {"application/grpc"}},
		Body:       io.NopCloser(bytes.NewReader(make([]byte, prefixBytes))),
		Trailer:    http.Header{"Grpc-Status": {"0"}},
	}
}
