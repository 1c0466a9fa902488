package gateway

import (
	"bytes"
	"io"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// bidirectional contains the paths of the streams on which a client may send any number of
// requests. The body of such a stream has no size limit, but each message in it has one.
var bidirectional = map[string]bool{"/v3/watch": true, keepAlivePath: true}

const (
	keepAlivePath = "/v3/lease/keepalive"
	// shortBody is the size up to which the body of a stream is read before the call starts.
	shortBody = 16 << 10
	// lingerTime is how long the rest of a body is awaited after its call has ended. Closing a
	// socket with unread data resets the connection, and the client may then miss the response.
	lingerTime = 500 * time.Millisecond
)

// serveBidirectional serves a path of [bidirectional].
//
// grpc-gateway reads the body in a goroutine that can outlive the handler, and recovers no panic
// there. net/http panics if two reads of a connection overlap. So this goroutine reads either a
// copy of the body, or a connection that serves no further request.
func (g *Gateway) serveBidirectional(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength < 0 || r.ContentLength > shortBody {
		g.serveFullDuplex(w, r)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		g.refuse(w, r, status.Errorf(codes.InvalidArgument, "read the request body: %v", err))
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	g.serveMux(w, r, manyMessages)
	// A stopping etcd renews the lease or closes the connection. After an error in the stream,
	// Patroni would not try another member, and would stop its database.
	if r.URL.Path == keepAlivePath && g.gate.Stopping().Err() != nil {
		panic(http.ErrAbortHandler)
	}
}

// serveFullDuplex responds to each message as it arrives, and closes the connection at the end.
// The controller fails only for a writer without a connection, which needs none of its settings.
func (g *Gateway) serveFullDuplex(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "close")
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // the stream may stay open
	_ = control.EnableFullDuplex()
	release := g.limits.LimitStreamBody(r, func() { _ = control.SetReadDeadline(time.Unix(1, 0)) })
	defer release()

	g.serveMux(w, r, fullDuplex)
	_ = control.Flush()

	// Close waits for a read in progress, and makes later ones fail. If it were left to net/http,
	// it would wait for the rest of the body without a deadline.
	_ = control.SetReadDeadline(time.Now().Add(lingerTime))
	_ = r.Body.Close()
}
