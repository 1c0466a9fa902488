package gateway

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
)

func TestWebsocketToken(t *testing.T) {
	for name, value := range map[string]string{"Authorization": "Bearer t", "Sec-Websocket-Protocol": "Bearer, t", "Cookie": "token=t"} {
		h := websocketHeader(&http.Request{Header: http.Header{name: {value}}})
		if got := h.Get("Authorization"); got != "Bearer t" {
			t.Errorf("with the header %s: Authorization is %q, want %q", name, got, "Bearer t")
		}
	}
}

type unlimitedStreams struct{ Limits }

func (unlimitedStreams) LimitStreamBody(*http.Request, func()) func() { return func() {} }

func (unlimitedStreams) MaxElements() int { return 1 }

func (unlimitedStreams) ReserveElements(context.Context, int) (func(), error) { return func() {}, nil }

// dialEndless opens a websocket to a call that runs until it is canceled, and sends the messages.
func dialEndless(t *testing.T, path string, messages ...string) (_ *websocket.Conn, calls <-chan context.Context) {
	g, err := New(nil, 1<<10, 1, unlimitedStreams{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close(context.Background()) })
	t.Cleanup(g.StopReading)
	started := make(chan context.Context, 1)
	endless := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		started <- s.Context()
		<-s.Context().Done()
		return nil
	}))
	go func() { _ = endless.Serve(g.Listener()) }()
	t.Cleanup(endless.Stop)
	server := httptest.NewServer(g)
	t.Cleanup(server.Close)
	ws, err := websocket.Dial("ws://"+server.Listener.Addr().String()+path, "", server.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ws.Close() })
	for _, message := range messages {
		if err := websocket.Message.Send(ws, message); err != nil {
			t.Fatal(err)
		}
	}
	return ws, started
}

// Nothing reads the connection after such a message, so the stream would outlive its client.
func TestWebsocketEndsAtAnInvalidMessage(t *testing.T) {
	ws, _ := dialEndless(t, "/v3/watch", "x")
	_ = ws.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.ReadAll(ws); err != nil {
		t.Errorf("got %v, want the end of the stream", err)
	}
}

func TestWebsocketWithSurplusMessageEndsWithItsClient(t *testing.T) {
	ws, calls := dialEndless(t, "/v3/election/observe", "{}", "{}")
	call := <-calls
	_ = ws.Close()
	select {
	case <-call.Done():
	case <-time.After(30 * time.Second):
		t.Error("the call has outlived its client")
	}
}
