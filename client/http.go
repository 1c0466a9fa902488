package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/clockdiff"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// maxHTTPResponse returns the maximum size in bytes of the response for a URL path. The limit for
// the history is higher, because one record can contain two values of the maximum size, and JSON
// encoding can make a value six times as long. So is that for the readers, because each caller can
// have 32 MiB of reports.
func maxHTTPResponse(path string) int64 {
	if strings.HasPrefix(path, wire.GetHistory.Path) || strings.HasPrefix(path, wire.GetReaders.Path) {
		return 1 << 30
	}
	return 16 << 20
}

// CallHTTP calls Concord's HTTP API, which api/openapi.yaml describes. path begins with
// /v1/. request is sent as JSON, except for a GET; it can be nil. The response is
// decoded into answer, unless that is nil.
//
// CallHTTP tries each endpoint at most once, until one responds. Endpoints that do not respond to a
// health check within [Config.Stall] are last. CallHTTP does not retry a request that
// changes something and may have reached the server; the error then wraps [kv.ErrUnavailable].
// Errors of members are those of an embedded store, and [kv.NextStep] returns their next step. If
// the server is not a Concord member, the error has the code [kv.Unsupported], but a status of
// 500 or above, as from a proxy, counts as a lost response. A response above
// 16 MiB, or 1 GiB for the history and the readers, is an error with the code
// [kv.ResourceExhausted].
func (c *Client) CallHTTP(ctx context.Context, method, path string, request, answer any) error {
	return c.callHTTP(ctx, neverRetry, method, path, request, answer)
}

// callHTTP is like [Client.CallHTTP]. With the policy harmless, it repeats a change that may have
// reached a server, and therefore needs no health check before the request.
func (c *Client) callHTTP(ctx context.Context, again retryPolicy, method, path string, request, answer any) error {
	var body []byte
	if method != http.MethodGet && request != nil {
		var err error
		body, err = json.Marshal(request)
		if err != nil {
			return kv.Errorf(kv.InvalidArgument, "cannot encode the request as JSON: %w", err)
		}
	}
	return c.paced(ctx, func(ctx context.Context) error { return c.sendHTTP(ctx, again, method, path, body, answer) })
}

// sendHTTP is like [Client.callHTTP], but takes a body that is already encoded. It does not wait
// and retry if a rate limit rejects the request.
func (c *Client) sendHTTP(ctx context.Context, again retryPolicy, method, path string, body []byte, answer any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(c.ctx, cancel) // Close cancels the call
	defer stop()
	var missed []error
	endpoints := c.responsiveFirst(ctx)
	if again == harmless {
		endpoints = c.round(ctx)
	}
	for e := range endpoints {
		limited, abandon := context.WithCancel(ctx)
		hasAlternative := len(missed)+1 < len(c.endpoints())
		if again == harmless && hasAlternative {
			defer c.afterOvertaking(limited, e, abandon).Stop()
		}
		text, sent, err := withSession(limited, e, func() ([]byte, bool, error) { return e.callHTTP(limited, again, method, path, body) })
		abandoned := limited.Err() != nil && ctx.Err() == nil
		abandon()
		if err == nil {
			return decodeHTTPResponse(e.address, method, path, text, answer)
		}
		unanswered := errors.Is(err, errNoAnswer)
		if !unanswered && !abandoned && !retriable(err) {
			return err
		}
		mayHaveChanged := unanswered && sent && method != http.MethodGet
		switch {
		case mayHaveChanged && again != harmless: // the request has no request ID, so a retry could execute it twice
			c.leave(e)
			return unavailable(err.Error()+"; "+kv.ErrUnavailable.Message, err)
		case c.ctx.Err() != nil:
			return errClientClosed
		case errors.Is(ctx.Err(), context.Canceled):
			return ctx.Err()
		case again == harmless && ctx.Err() != nil: // a timeout alone does not move the client
			return err
		}
		missed = append(missed, err)
	}
	return noEndpointAnswered(missed)
}

// decodeHTTPResponse decodes text, the body of a successful response, into answer. answer can be
// nil.
func decodeHTTPResponse(address, method, path string, text []byte, answer any) error {
	if answer == nil {
		return nil
	}
	if int64(len(text)) > maxHTTPResponse(path) {
		return responseTooLarge(address, method, path)
	}
	if err := json.Unmarshal(text, answer); err != nil {
		return notConcord(address, http.StatusOK)
	}
	return nil
}

// send calls the HTTP route e, which must have no wildcard in its path and need no query
// parameters.
func send[Q, A any](ctx context.Context, c *Client, e *wire.Endpoint[Q, A], request Q) (A, error) {
	return sendTo(ctx, c, e, "", nil, request)
}

// sendTo calls the HTTP route e. name replaces the wildcard in the path of the route, and query
// contains the query parameters.
func sendTo[Q, A any](ctx context.Context, c *Client, e *wire.Endpoint[Q, A], name string, query url.Values, request Q) (A, error) {
	var body any
	if _, none := any(request).(wire.None); !none {
		body = request
	}
	var response, zero A
	if err := c.CallHTTP(ctx, e.Method, e.Target(name, query), body, &response); err != nil {
		return zero, err
	}
	c.members.observeHTTP()
	return response, nil
}

// noEndpointAnswered combines the errors of a request that failed at all endpoints.
func noEndpointAnswered(missed []error) error {
	for _, err := range missed {
		if errors.Is(err, kv.ErrNoLeader) { // this member has responded
			return err
		}
	}
	return unreachable(missed, nil)
}

// errNoAnswer is wrapped by the errors of requests that were sent but received no response.
var errNoAnswer = &kv.Error{Code: kv.Unavailable, Message: "no answer", Err: kv.ErrUnavailable}

type httpEndpoint struct {
	base   string // scheme and host of the URLs
	client *http.Client
}

func (e *endpoint) newHTTPEndpoint(cfg *Config, secure bool) httpEndpoint {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return e.dialHTTP(ctx, cfg, secure) }
	transport := &http.Transport{DialContext: dial, DialTLSContext: dial}
	base := "http://" + e.target
	if secure {
		base = "https://" + e.target
	} else if strings.HasPrefix(e.target, "unix://") {
		base = "http://localhost"
	}
	return httpEndpoint{base: base, client: &http.Client{
		Transport: transport,
		// Do not follow redirects: they could send the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

func (e *endpoint) dialHTTP(ctx context.Context, cfg *Config, secure bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, cfg.handshakeTimeout)
	defer cancel()
	stopLimit := limitHandshake(ctx, cfg.DialTimeout, errNoSocket)
	defer stopLimit()
	isLogin := ctx.Value(anonymousKey{}) != nil
	attempt, err := e.beginAttempt(ctx, isLogin, func() bool { return true })
	if err != nil {
		return nil, err
	}
	raw, err := e.connect(ctx, 0)
	if err != nil {
		attempt.fail()
		return nil, err
	}
	if !secure {
		return raw, nil
	}
	attempt.hasSocket.Store(true)
	stopLimit()
	defer limitHandshake(ctx, cfg.DialTimeout, context.DeadlineExceeded)()
	conn := tls.Client(raw, tlsFor(e.target, cfg.tls()))
	if err := conn.HandshakeContext(ctx); err != nil {
		attempt.fail()
		_ = raw.Close() // it is unused
		return nil, err
	}
	attempt.recordAnswer()
	return conn, nil
}

// slowHandshakeKey is the context key of a function that ends a request whose handshake exceeds
// [Config.DialTimeout]. The transport finishes the handshake for a later request.
type slowHandshakeKey struct{}

// limitHandshake ends the request of ctx after the limit, unless it may wait or stop is called.
func limitHandshake(ctx context.Context, limit time.Duration, reason error) (stop func() bool) {
	return time.AfterFunc(limit, func() {
		if giveUp, ok := ctx.Value(slowHandshakeKey{}).(func(error)); ok {
			giveUp(reason)
		}
	}).Stop
}

// callHTTP makes one request. sent reports whether the server may have received it. Only a harmless
// request waits for a slow handshake, because another endpoint can overtake it.
func (e *endpoint) callHTTP(ctx context.Context, again retryPolicy, method, path string, body []byte) (text []byte, sent bool, err error) {
	var connected atomic.Bool
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if again != harmless {
		ctx = context.WithValue(ctx, slowHandshakeKey{}, func(reason error) {
			if !connected.Load() {
				cancel(reason)
			}
		})
	}
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req, err := http.NewRequestWithContext(traced, method, e.http.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, false, kv.Errorf(kv.InvalidArgument, "invalid request %s %s", method, path)
	}
	req.Header.Set("Content-Type", "application/json")
	if headers := e.session.current(); headers != nil {
		if token := (*headers)[rpctypes.TokenFieldNameGRPC]; token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
	}
	for name, value := range e.author.of(ctx) { // the order does not matter
		req.Header.Set(name, value)
	}
	requested := time.Now()
	resp, err := e.http.client.Do(req)
	if err == nil {
		defer resp.Body.Close()
		e.client.budget.recordResponse(requested)
		clockdiff.Record(ctx, requested, resp.Header)
		text, err = io.ReadAll(io.LimitReader(resp.Body, maxHTTPResponse(path)+1))
	}
	switch {
	case kv.CodeOf(err) == kv.Unauthenticated: // from the check of the cluster ID
		return nil, false, dialReason(err)
	case err != nil && connected.Load():
		return nil, true, unavailable(e.label()+": "+dialReason(err).Error(), errNoAnswer, classify(err))
	case err != nil:
		return nil, false, unavailable(e.label()+": "+dialReason(err).Error(), errNotSent, classify(err))
	case resp.Header.Get(wire.TLSRequiredHeader) != "":
		return nil, false, unavailable(e.label()+": "+ErrTLSRequired.Error(), errNotSent, ErrTLSRequired)
	case resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusCreated:
		return nil, true, decodeHTTPError(e.address, text, resp.StatusCode)
	}
	return text, true, nil
}

// dialReason returns the reason of a failed request without the method and URL of the request.
func dialReason(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		err = op.Err
		if sys := errors.Unwrap(op.Err); sys != nil {
			err = sys
		}
		return fmt.Errorf("connect: %w", err)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("timeout")
	}
	return err
}

func decodeHTTPError(address string, text []byte, status int) error {
	var e wire.Error
	if err := json.Unmarshal(text, &e); err == nil && e.Code != "" {
		return e.Err()
	}
	err := notConcord(address, status)
	if status >= http.StatusInternalServerError { // a proxy may have forwarded the request
		return unavailable(err.Error(), errNoAnswer)
	}
	return err
}

func notConcord(address string, status int) error {
	err := kv.Errorf(kv.Unsupported, "%s responded with %d %s, which is not a response of a Concord member",
		address, status, http.StatusText(status))
	return kv.WithNextStep(err, "check --endpoints; etcd does not have this function")
}

func responseTooLarge(address, method, path string) error {
	err := kv.Errorf(kv.ResourceExhausted, "the response of %s exceeds the client's limit of %d MiB", address, maxHTTPResponse(path)>>20)
	if method != http.MethodGet { // any other error would mean that nothing has changed
		err = kv.Errorf(err.Code, "%v; %w", err, kv.ErrUnavailable)
	}
	return kv.WithNextStep(err, "request less data at a time")
}
