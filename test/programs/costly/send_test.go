package costly

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"time"
)

var errAbandoned = errors.New("the client has abandoned the request")

// dial connects from another address than that of the well-behaved client.
func dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return conn, conn.(*net.TCPConn).SetLinger(0) // a closed connection must not occupy its port
}

func (r request) copies() int {
	if r.how == pipelined {
		return 2
	}
	return 1
}

func (r request) writeBody(w io.Writer) error {
	const parts = 8
	sent := 0
	for part := range slices.Chunk(r.body, len(r.body)/parts+1) {
		if r.how == slow {
			time.Sleep(patience / 4 / parts)
		}
		if r.how == abandoned && sent >= len(r.body)/2 {
			return errAbandoned
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
		sent += len(part)
	}
	return nil
}

// sendHTTP returns nil if the member has responded, with any status.
func sendHTTP(ctx context.Context, addr string, r request) error {
	conn, err := dial(ctx, addr)
	if err != nil {
		return err
	}
	go func() {
		if errors.Is(r.writeHTTP(conn), errAbandoned) {
			_ = conn.Close()
		}
	}()
	responses := bufio.NewReader(conn)
	resp, err := http.ReadResponse(responses, nil)
	if err == nil && r.how == pipelined && resp.Body.Close() == nil {
		_, _ = http.ReadResponse(responses, nil) // the first response may have ended the connection
	}
	return err
}

func (r request) writeHTTP(conn io.Writer) error {
	w := bufio.NewWriter(conn)
	for left := r.copies(); left > 0; left-- {
		fmt.Fprintf(w, "%s %s%s HTTP/1.1\r\nHost: localhost\r\n", r.method, r.path, r.query)
		if r.token != "" {
			fmt.Fprintf(w, "Authorization: Bearer %s\r\n", r.token)
		}
		if r.gzip {
			fmt.Fprint(w, "Content-Encoding: gzip\r\n")
		}
		if left > 1 { // the gateway refuses this request before it has read the body
			fmt.Fprint(w, "Grpc-Timeout: 1n\r\n")
		}
		if err := r.writeFramed(w); err != nil {
			return errors.Join(err, w.Flush())
		}
	}
	return w.Flush()
}

func (r request) writeFramed(w io.Writer) error {
	if r.how != chunked {
		fmt.Fprintf(w, "Content-Length: %d\r\n\r\n", len(r.body))
		return r.writeBody(w)
	}
	fmt.Fprint(w, "Transfer-Encoding: chunked\r\n\r\n")
	defer fmt.Fprint(w, "0\r\n\r\n")
	return r.writeBody(httputil.NewChunkedWriter(w))
}

// sendGRPC returns nil if the member has responded, with any status.
func sendGRPC(ctx context.Context, addr string, r request) error {
	body, client := io.Pipe()
	context.AfterFunc(ctx, func() { _ = client.CloseWithError(errAbandoned) })
	go func() {
		if err := r.writeMessages(client); err != nil || r.how != chunked {
			_ = client.CloseWithError(err)
		}
	}()
	call, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+r.path, body)
	if err != nil {
		return err
	}
	call.Header.Set("Content-Type", "application/grpc")
	if r.token != "" {
		call.Header.Set("Token", r.token)
	}
	if r.gzip {
		call.Header.Set("Grpc-Encoding", "gzip")
	}
	transport := http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(context.Context, string, string) (net.Conn, error) { return dial(ctx, addr) },
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	resp, err := transport.RoundTrip(call)
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, resp.Body) // a stream lasts until the client gives up
	return nil
}

func (r request) writeMessages(w io.Writer) error {
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(r.body)))
	if r.gzip {
		prefix[0] = 1
	}
	for range r.copies() {
		if _, err := w.Write(prefix); err != nil {
			return err
		}
		if err := r.writeBody(w); err != nil {
			return err
		}
	}
	return nil
}
