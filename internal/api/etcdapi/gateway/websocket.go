package gateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"

	"golang.org/x/net/websocket"
)

// IsWebsocket reports whether r asks to open a websocket.
func IsWebsocket(r *http.Request) bool {
	return hasToken(r.Header, "Connection", "upgrade") && hasToken(r.Header, "Upgrade", "websocket")
}

func hasToken(h http.Header, name, word string) bool {
	for _, line := range h.Values(name) {
		for token := range strings.SplitSeq(line, ",") {
			if strings.EqualFold(strings.TrimSpace(token), word) {
				return true
			}
		}
	}
	return false
}

const websocketChunk = 4 << 10

// bearer is the name of a websocket subprotocol. As in etcd's gateway, a client sends its token by
// offering two subprotocols: first this name, then the token.
const bearer = "Bearer"

// serveWebsocket translates a websocket connection into a POST request. The client's messages form
// the request body, and each response line becomes one message.
//
// As in etcd (grpc-websocket-proxy), the client sends its auth token in a cookie, or as
// "Sec-Websocket-Protocol: Bearer, TOKEN". The Authorization header works too.
func (g *Gateway) serveWebsocket(w http.ResponseWriter, r *http.Request) {
	g.websockets.Add(1)
	defer g.websockets.Done()
	websocket.Server{
		Handshake: func(c *websocket.Config, _ *http.Request) error {
			if len(c.Protocol) > 0 && c.Protocol[0] == bearer {
				c.Protocol = c.Protocol[:1]
			} else {
				c.Protocol = nil
			}
			return nil
		},
		Handler: func(ws *websocket.Conn) {
			g.serveMessages(ws, r)
		},
	}.ServeHTTP(w, r)
}

func (g *Gateway) serveMessages(ws *websocket.Conn, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	body, messages := io.Pipe()
	defer cancel()
	// Close the websocket when ctx ends. This also ends the goroutine below and any blocked writes.
	defer context.AfterFunc(ctx, func() { _ = ws.Close() })()
	defer context.AfterFunc(g.killed, cancel)()
	// When the server stops, discard a partly received request. gRPC ends the open streams.
	defer context.AfterFunc(g.stopping, func() { _ = messages.CloseWithError(http.ErrServerClosed) })()
	request := r.Clone(ctx)
	request.Method, request.Body, request.ContentLength = http.MethodPost, body, -1
	defer g.limits.LimitStreamBody(request, cancel)()
	request.Header = websocketHeader(r)
	g.websockets.Go(func() {
		defer cancel()
		// Copy the websocket messages into the request body. Add no separators, because one JSON
		// value may span several messages.
		part := make([]byte, websocketChunk)
		for {
			n, err := ws.Read(part)
			if err != nil {
				break
			}
			_, _ = messages.Write(part[:n]) // the request may have ended
		}
		_ = messages.Close()
	})
	answer := &lineWriter{send: func(line []byte) error { return websocket.Message.Send(ws, string(line)) }, header: http.Header{}}
	kind := manyMessages
	if bidirectional[r.URL.Path] {
		kind = fullDuplex
	}
	g.serveMux(answer, request, kind)
	_ = answer.close() // the client may have closed the connection
	_ = body.Close()
}

// websocketHeader returns the headers of the HTTP request into which the websocket request r is
// translated. An auth token from a cookie or from Sec-Websocket-Protocol becomes the Authorization
// header.
func websocketHeader(r *http.Request) http.Header {
	h := http.Header{}
	for _, name := range []string{"Origin", "Referer", "Authorization"} {
		if v := r.Header.Values(name); len(v) > 0 {
			h[name] = v
		}
	}
	if _, token, ok := strings.Cut(r.Header.Get("Sec-Websocket-Protocol"), bearer+","); ok {
		h.Set("Authorization", bearer+" "+strings.TrimSpace(token))
	}
	if cookie, err := r.Cookie("token"); err == nil {
		h.Set("Authorization", bearer+" "+cookie.Value)
	}
	return h
}

type lineWriter struct {
	send    func(line []byte) error
	header  http.Header
	pending []byte
}

// Header implements [http.ResponseWriter]. Websocket messages have no header, so it is not sent.
func (w *lineWriter) Header() http.Header { return w.header }

func (w *lineWriter) WriteHeader(int) {}

// Flush implements [http.Flusher]. It does nothing, because Write sends complete lines.
func (w *lineWriter) Flush() {}

func (w *lineWriter) Write(b []byte) (int, error) {
	w.pending = append(w.pending, b...)
	for {
		line, rest, whole := bytes.Cut(w.pending, []byte("\n"))
		if !whole {
			return len(b), nil
		}
		w.pending = rest
		if len(line) == 0 {
			continue
		}
		if err := w.send(line); err != nil {
			return 0, err
		}
	}
}

// close sends the last line if it was not sent yet because it has no line break at its end.
func (w *lineWriter) close() error {
	if len(w.pending) == 0 {
		return nil
	}
	return w.send(w.pending)
}
