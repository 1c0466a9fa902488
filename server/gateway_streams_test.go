package server_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// Parts of raw requests to the streams of the gateway.
const (
	keepAliveHead = "POST /v3/lease/keepalive HTTP/1.1\r\nHost: localhost\r\n"
	expiredHeader = "Grpc-Timeout: 1n\r\n" // the call is refused before it reads a message
	sizedBody     = "Content-Length: 10\r\n\r\n" + `{"ID":"1"}`
	chunkedHeader = "Transfer-Encoding: chunked\r\n\r\n"
	oneChunk      = "a\r\n" + `{"ID":"1"}` + "\r\n"
	lastChunk     = "0\r\n\r\n"
)

// sendRaw starts a server, and sends text on a new connection.
func sendRaw(t *testing.T, text string) (net.Conn, *bufio.Reader) {
	t.Helper()
	addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{})
	c := must(net.Dial("tcp", addrs[0].String()))(t)
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	must(io.WriteString(c, text))(t)
	return c, bufio.NewReader(c)
}

func TestRefusedKeepAliveEndsOnlyItself(t *testing.T) {
	t.Parallel()
	const pairs = 20
	_, responses := sendRaw(t, strings.Repeat(keepAliveHead+expiredHeader+sizedBody+keepAliveHead+sizedBody, pairs))
	for range pairs {
		for _, want := range []int{http.StatusGatewayTimeout, http.StatusOK} {
			resp := must(http.ReadResponse(responses, nil))(t)
			if body := must(io.ReadAll(resp.Body))(t); resp.StatusCode != want {
				t.Fatalf("got %s %s, want the status %d", resp.Status, body, want)
			}
		}
	}
}

func TestRefusedStreamClosesItsConnection(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/v3/lease/keepalive", "/v3/watch", "/v3beta/watch"} {
		for name, body := range map[string]string{
			"pipelined":      chunkedHeader + oneChunk + lastChunk + keepAliveHead + sizedBody,
			"missing chunks": chunkedHeader + oneChunk,
			"missing bytes":  "Content-Length: 100000\r\n\r\n{}",
		} {
			t.Run(path+" "+name, func(t *testing.T) {
				t.Parallel()
				_, responses := sendRaw(t, "POST "+path+" HTTP/1.1\r\nHost: localhost\r\n"+expiredHeader+body)
				resp := must(http.ReadResponse(responses, nil))(t)
				must(io.ReadAll(resp.Body))(t)
				if resp.StatusCode != http.StatusGatewayTimeout || !resp.Close {
					t.Fatalf("got %s (closes: %v), want 504 and Connection: close", resp.Status, resp.Close)
				}
				if rest, err := io.ReadAll(responses); len(rest) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("after the response, got %q (%v), want the end of the connection", rest, err)
				}
			})
		}
	}
}

// The call ends while grpc-gateway waits for the rest of a message.
func TestStreamEndsDuringARead(t *testing.T) {
	t.Parallel()
	_, responses := sendRaw(t, keepAliveHead+"Grpc-Timeout: 100m\r\nContent-Length: 100000\r\n\r\n{")
	if all := must(io.ReadAll(responses))(t); !strings.Contains(string(all), "Connection: close") {
		t.Errorf("got %q, want a response that closes the connection", all)
	}
}

func TestGatewayRespondsBeforeTheBodyEnds(t *testing.T) {
	t.Parallel()
	c, responses := sendRaw(t, keepAliveHead+chunkedHeader+oneChunk)
	lines := bufio.NewReader(must(http.ReadResponse(responses, nil))(t).Body)
	for _, next := range []string{oneChunk, oneChunk, lastChunk} {
		if line := must(lines.ReadString('\n'))(t); !strings.Contains(line, `"result"`) {
			t.Fatalf("got %s, want a result", line)
		}
		must(io.WriteString(c, next))(t)
	}
	if rest := must(io.ReadAll(lines))(t); len(rest) > 0 {
		t.Errorf("got %q after the last result", rest)
	}
}
