package gateway

import (
	"net/http"
	"testing"
)

func TestWebsocketToken(t *testing.T) {
	for name, value := range map[string]string{"Authorization": "Bearer t", "Sec-Websocket-Protocol": "Bearer, t", "Cookie": "token=t"} {
		h := websocketHeader(&http.Request{Header: http.Header{name: {value}}})
		if got := h.Get("Authorization"); got != "Bearer t" {
			t.Errorf("with the header %s: Authorization is %q, want %q", name, got, "Bearer t")
		}
	}
}
