package httpapi

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// serve sends one request to a route and returns the response.
func serve(t *testing.T, route *Route, method, target, body string) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(body))
	route.Handle(w, NewRequest(r.Context(), r, nil, new(Streams)), nil)
	return w
}

// TestErrors converts an error of each code to a response.
func TestErrors(t *testing.T) {
	for code, status := range map[kv.Code]int{
		kv.Internal: 500, kv.InvalidArgument: 400, kv.NotFound: 404, kv.Exists: 409, kv.FailedPrecondition: 409, kv.OutOfRange: 400,
		kv.ResourceExhausted: 429, kv.Unavailable: 503, kv.PermissionDenied: 403, kv.Unauthenticated: 401, kv.DataLoss: 500,
		kv.Canceled: 503, kv.Unsupported: 501,
	} {
		w := httptest.NewRecorder()
		WriteError(w, kv.WithNextStep(&kv.Error{Code: code, Message: "so <&>"}, "then"))
		var e wire.Error
		if err := json.Unmarshal(w.Body.Bytes(), &e); err != nil || w.Code != status {
			t.Errorf("%v: %d %s %v", code, w.Code, w.Body, err)
		}
		outcome := wire.OutcomeNone
		if code == kv.Internal || code == kv.Canceled {
			outcome = wire.OutcomeUnknown
		}
		if want := (wire.Error{Code: wire.CodeName(code), Reason: "OTHER", Message: "so <&>", Next: "then", Outcome: outcome}); e != want {
			t.Errorf("got %+v, want %+v", e, want)
		}
		if (w.Header().Get("WWW-Authenticate") != "") != (status == http.StatusUnauthorized) {
			t.Errorf("%v: %v", code, w.Header())
		}
	}
}

// TestParams checks the errors for invalid query parameters.
func TestParams(t *testing.T) {
	route := &Route{Method: "GET", Path: "/v1/x", Params: []string{"limit", "prefix", "ttl", "keys-only"}, Serve: func(w http.ResponseWriter, r *Request) error {
		p := &r.Params
		text := fmt.Sprintf("%d %s %v %t", p.Number("limit"), p.TextOrEmpty("prefix"), p.Duration("ttl"), p.Flag("keys-only"))
		if err := p.Err(); err != nil {
			return err
		}
		WriteJSON(w, http.StatusOK, text)
		return nil
	}}
	for _, c := range []struct {
		query  string
		status int
		want   string
	}{
		{"", 200, `"0  0s false"`},
		{"limit=3&prefix=a%26b/&ttl=90s&keys-only", 200, `"3 a&b/ 1m30s true"`},
		{"keys-only=false", 200, `"0  0s false"`},
		{"limt=3", 400, `"next":"use limit"`},
		{"LIMIT=3", 400, `"next":"use limit"`},
		{"if-match=3", 400, `use one of: limit, prefix, ttl, keys-only`},
		{"limit=-1", 400, `limit=17`},
		{"limit=", 400, `limit=17`},
		{"limit=1&limit=2", 400, "set 2 times"},
		{"ttl=30", 200, `"0  30s false"`},
		{"ttl=0", 400, "ttl=30s"},
		{"ttl=soon", 400, "ttl=30s"},
		{"ttl=-1s", 400, "ttl=30s"},
		{"keys-only=yes", 400, "without a value"},
		{"prefix=%zz", 400, "percent-encode"},
		{"prefix=a;b", 400, "percent-encode"},
		{strings.Repeat("x", 1000) + "=1", 400, "…"},
	} {
		w := serve(t, route, "GET", "/v1/x?"+c.query, "")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) || w.Body.Len() > 500 {
			t.Errorf("%s: got %d %s, want %d %s", c.query, w.Code, w.Body, c.status, c.want)
		}
	}
	route = &Route{Method: "GET", Path: "/v1/x", Serve: route.Serve}
	if w := serve(t, route, "GET", "/v1/x?a=1", ""); w.Code != 400 || !strings.Contains(w.Body.String(), "no parameters") {
		t.Errorf("route without parameters: got %d %s", w.Code, w.Body)
	}
}

// TestBodyLimit checks that a request body above the limit of the route is rejected.
func TestBodyLimit(t *testing.T) {
	route := &Route{Method: "PUT", Path: "/v1/x", Body: 4, Serve: func(_ http.ResponseWriter, r *Request) error {
		if _, ok := r.Context().Deadline(); !ok {
			t.Error("the request has no deadline")
		}
		body, err := r.ReadBody()
		if err == nil && string(body) != "1234" {
			t.Errorf("got the body %q", body)
		}
		return err
	}}
	for body, want := range map[string]int{"1234": 200, "12345": 413} {
		if w := serve(t, route, "PUT", "/v1/x", body); w.Code != want {
			t.Errorf("body %q: got %d, want %d", body, w.Code, want)
		}
	}
}

// openStream requests a stream from a server that serves only route.
func openStream(t *testing.T, streams *Streams, route *Route) *http.Response {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Access-Control-Allow-Origin", "*")
		route.Handle(w, NewRequest(r.Context(), r, nil, streams), nil)
	}))
	t.Cleanup(s.Close)
	t.Cleanup(streams.Close)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := s.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

// TestStream receives events, keep-alives and an error.
func TestStream(t *testing.T) {
	released := make(chan struct{})
	streams := &Streams{Interval: time.Millisecond, Admit: func(*Request) (func(), error) { return func() { close(released) }, nil }}
	fail := make(chan struct{})
	afterKeepAlive := sync.OnceFunc(func() { close(fail) })
	resp := openStream(t, streams, &Route{Method: "GET", Path: "/", Events: true, Serve: func(w http.ResponseWriter, r *Request) error {
		s, err := r.Stream(w, Hooks{})
		if err != nil {
			return err
		}
		go func() { // the stream continues after the handler
			_ = s.Send(Event{ID: "7", Data: []byte("{\n1}\n")})
			_ = s.Send(Event{ID: "8"})
			<-fail
			s.Fail(kv.ErrCompacted)
		}()
		return nil
	}})
	if h := resp.Header; h.Get("Content-Type") != "text/event-stream" || h.Get("Access-Control-Allow-Origin") != "*" {
		t.Errorf("header %v", h)
	}
	lines := bufio.NewScanner(resp.Body)
	var text string
	for lines.Scan() {
		text += lines.Text() + "\n"
		if strings.HasSuffix(text, "\n:\n\n") {
			afterKeepAlive()
		}
	}
	text = strings.ReplaceAll(text, ":\n\n", "")
	want := "retry: 1000\n\nid: 7\ndata: {\ndata: 1}\n\nid: 8\n\nevent: failed\ndata: {\"code\":\"out_of_range\""
	if !strings.HasPrefix(text, want) || !strings.HasSuffix(text, "}\n\n") {
		t.Errorf("got %q, want %q", text, want)
	}
	<-released
}

// TestStreamEnds checks that a stream ends when the client disconnects, and when the server stops.
func TestStreamEnds(t *testing.T) {
	streams := new(Streams)
	started := make(chan *Stream, 2)
	route := &Route{Method: "GET", Path: "/", Events: true, Serve: func(w http.ResponseWriter, r *Request) error {
		s, err := r.Stream(w, Hooks{})
		if err == nil {
			started <- s
		}
		return err
	}}
	resp := openStream(t, streams, route)
	_ = resp.Body.Close()
	<-(<-started).Context().Done()
	resp = openStream(t, streams, route)
	streams.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || string(text) != "retry: 1000\n\n" {
		t.Errorf("got %q and the error %v, want the end of the stream", text, err)
	}
	resp = openStream(t, streams, route)
	if resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("after Close: got %s, want 503", resp.Status)
	}
}

// TestStreamClosedBeforeStart checks that the client receives an error if the stream was closed
// before its start.
func TestStreamClosedBeforeStart(t *testing.T) {
	resp := openStream(t, new(Streams), &Route{Method: "GET", Path: "/", Events: true, Serve: func(w http.ResponseWriter, r *Request) error {
		s, err := r.NewStream(Hooks{})
		if err != nil {
			return err
		}
		s.Close()
		return s.Start(w)
	}})
	if resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("got %s, want 503", resp.Status)
	}
}

// TestStreamError checks that a browser retries a stream if the member is unavailable.
func TestStreamError(t *testing.T) {
	for _, c := range []struct {
		accept string
		err    error
		status int
		want   string
	}{
		{"text/event-stream", kv.ErrNoLeader, 200, "retry: 1000\nevent: failed\ndata: {\"code\":\"unavailable\""},
		{"text/event-stream", kv.ErrCompacted, 400, `{"code":"out_of_range"`},
		{"*/*", kv.ErrNoLeader, 503, `{"code":"unavailable"`},
	} {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set("Accept", c.accept)
		WriteStreamError(w, r, c.err)
		if w.Code != c.status || !strings.HasPrefix(w.Body.String(), c.want) {
			t.Errorf("%s, %v: got %d %q, want %d %q", c.accept, c.err, w.Code, w.Body, c.status, c.want)
		}
	}
}

// TestLastRevision reads the revision after which a client continues.
func TestLastRevision(t *testing.T) {
	for _, c := range []struct {
		header, query string
		want          kv.Revision
		ok            bool
		failure       string
	}{
		{"", "", 0, false, ""},
		{"", "after=5", 5, true, ""},
		{"9", "after=5", 9, true, ""},
		{"9@ab", "", 9, true, ""},
		{"9@", "", 0, false, "header Last-Event-ID"},
		{"9@0", "", 0, false, "header Last-Event-ID"},
		{"x", "", 0, false, "header Last-Event-ID"},
		{"", "after=", 0, false, "parameter after"},
		{"", "after=-3", 0, false, "parameter after"},
	} {
		route := &Route{Method: "GET", Path: "/", Params: []string{"after"}, Serve: func(_ http.ResponseWriter, r *Request) error {
			r.Header = (http.Header{})
			if c.header != "" {
				r.Header.Set("Last-Event-ID", c.header)
			}
			at, ok, err := r.LastPosition()
			if rev := at.Revision; rev != c.want || ok != c.ok || (err != nil) != (c.failure != "") || err != nil && !strings.Contains(err.Error(), c.failure) {
				t.Errorf("%+v: got %d %t %v", c, rev, ok, err)
			}
			return nil
		}}
		serve(t, route, "GET", "/?"+c.query, "")
	}
}
