package conn

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func TestPlainHTTPAtTLSPort(t *testing.T) {
	secure, _ := identity(t, "alice")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewSplitter(testConfig(secure), l.Addr())
	ctx, cancel := context.WithCancel(t.Context())
	accepting := make(chan error, 1)
	go func() { accepting <- s.Accept(ctx, l) }()
	defer func() {
		cancel()
		_ = l.Close()
		<-accepting
		s.Wait()
	}()

	resp, err := http.Post("http://"+l.Addr().String()+"/v1/txn", "application/json", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusBadRequest || strings.Count(string(body), "\n") != 1 {
		t.Fatalf("got %s with %q, %v; want 400 with one line", resp.Status, body, err)
	}
	var answer wire.Error
	err = json.Unmarshal(body, &answer)
	if err != nil || kv.CodeOf(answer.Err()) != kv.Unavailable || !strings.Contains(answer.Next, "https://") {
		t.Errorf("got %+v, %v; want an error of the API that names https://", answer, err)
	}

	for _, greeting := range []string{"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n", "*1\r\n$4\r\nPING\r\n"} {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := io.WriteString(c, greeting); err != nil {
			t.Fatal(err)
		}
		if got, _ := io.ReadAll(c); strings.Contains(string(got), "HTTP") {
			t.Errorf("%q: got %q, want no HTTP response", greeting, got)
		}
	}
}
