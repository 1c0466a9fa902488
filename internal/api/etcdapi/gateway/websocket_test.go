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

// Nothing reads the connection after such a message, so the stream would outlive its client.
func TestWebsocketEndsAtAnInvalidMessage(t *testing.T) {
	g, err := New(nil, 1<<10, 1, unlimitedStreams{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close(context.Background())
	defer g.StopReading()
	endless := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		<-s.Context().Done()
		return nil
	}))
	go func() { _ = endless.Serve(g.Listener()) }()
	defer endless.Stop()
	server := httptest.NewServer(g)
	defer server.Close()
	ws, err := websocket.Dial("ws://"+server.Listener.Addr().String()+"/v3/watch", "", server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer ws.Close()
	if err := websocket.Message.Send(ws, "x"); err != nil {
		t.Fatal(err)
	}
	_ = ws.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.ReadAll(ws); err != nil {
		t.Errorf("got %v, want the end of the stream", err)
	}
}
