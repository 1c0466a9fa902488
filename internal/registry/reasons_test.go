package registry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/service"
)

func TestChangingBodyReplacesOldReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counter := thresholds{check: service.Check{DownAfter: 1}}
		counter.record(errors.New("connection refused"))
		votes := map[vote]bool{}
		repeat := func(cause string, times int) {
			for range times {
				time.Sleep(time.Second)
				counter.record(fmt.Errorf("HTTP status 503: %v %s", time.Now(), cause))
				votes[counter.vote()] = true
			}
			if got := counter.vote().Reason; !strings.HasSuffix(got, cause) || len(votes) > 4 {
				t.Errorf("got %q after %d writes, want %q after at most 4", got, len(votes), cause)
			}
		}
		repeat("database", 2)
		repeat("cache", 600)
	})
}

func TestTimeoutNamesItsPhase(t *testing.T) {
	p := prober{
		lookup: func(context.Context, string, string) ([]netip.Addr, error) {
			return nil, &net.DNSError{UnwrapErr: context.DeadlineExceeded}
		},
		dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Err: context.DeadlineExceeded}
		},
	}
	for url, want := range map[string]string{"tcp://db:1": "DNS lookup", "tcp://127.0.0.1:1": "connection attempt"} {
		if err := p.run(t.Context(), service.Check{URL: url, Timeout: time.Second}); !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", url, err, want)
		}
	}
}

func TestReasonKeepsCauseOfResponse(t *testing.T) {
	const redirect = "HTTP/1.0 301 Moved\nLocation: "
	for _, c := range []struct{ path, response, want string }{
		{"/", "", "may expect TLS"},
		{"/", "\x15\x03\x01\x00\x02\x02\x46", "may expect TLS"},
		{"/", "HTTP/1.0 503 Down\n\n" + strings.Repeat("ä", 500) + " no Redis", "ä no Redis"},
		{"/", redirect + "https://CANARY@a.test/login;CANARY?CANARY#CANARY\n\n", "301 to https://a.test;"},
		{"/CANARY/health", redirect + "https://a.test/CANARY/login\n\n", "301 to https://a.test;"},
		{"/?CANARY", redirect + "/CANARY\n\n", "301;"},
		{"/?CANARY", "\x15\x03\x01\x00\x02\x02\x46", "may expect TLS"},
		{"/?CANARY", "GET /?CANARY HTTP/1.1\n\n", "not valid HTTP"},
		{"/?CANARY", redirect + "/100%?next=CANARY\n\n", "not valid HTTP"},
		{"/?CANARY", "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n0\r\nCANARY\r\n\r\n", "not valid HTTP"},
		{"/", "SSH-2.0\n\n", "SSH-2.0"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			io.WriteString(conn, c.response)
		}))
		got := fmt.Sprint(runProbe(t.Context(), service.Check{URL: server.URL + c.path, Timeout: time.Minute}, nil))
		server.Close()
		if !strings.Contains(got, c.want) || strings.Contains(got, "CANARY") {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// The error of an invalid check, which an etcd client can store, becomes the reason of a failure.
func TestInvalidCheckShowsNoSecret(t *testing.T) {
	for _, url := range []string{"http://a:0/?CANARY", "http://a:0/?a@CANARY", "http://u:CANARY?CANARY@a:0", "a/?CANARY://b@c"} {
		_, err := service.ParseCheck([]byte(`{"url":"` + url + `"}`))
		if err == nil || strings.Contains(err.Error(), "CANARY") {
			t.Errorf("%s: got %v, want an error without the secret", url, err)
		}
	}
}

func TestReasonContainsGRPCMessage(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Grpc-Status", "16")
		w.Header().Set("Grpc-Message", "no%0Atoken")
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	expect(t, service.Check{URL: "grpcs://" + server.Listener.Addr().String(), SkipVerify: true}, "gRPC status UNAUTHENTICATED: no token")
}
