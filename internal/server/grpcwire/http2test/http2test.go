// Package http2test lets tests send single HTTP/2 frames to a gRPC server.
package http2test

import (
	"bytes"
	"encoding/binary"
	"io"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Client sends HTTP/2 frames without checks.
type Client struct {
	*http2.Framer
	// Header is the encoded header of a call of KV.Put.
	Header []byte
}

// NewClient sends the connection preface and the settings.
func NewClient(t *testing.T, conn io.Writer) *Client {
	t.Helper()
	var block bytes.Buffer
	enc := hpack.NewEncoder(&block)
	for _, f := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", "/etcdserverpb.KV/Put"},
		{":authority", "x"}, {"content-type", "application/grpc"}, {"te", "trailers"},
	} {
		// Sensitive keeps the field out of HPACK's dynamic table, so that every stream can use the
		// same encoded header block.
		if err := enc.WriteField(hpack.HeaderField{Name: f[0], Value: f[1], Sensitive: true}); err != nil {
			t.Fatal(err)
		}
	}
	s := &Client{Framer: http2.NewFramer(conn, nil), Header: block.Bytes()}
	s.AllowIllegalWrites = true
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	if err := s.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	return s
}

// OpenStream starts a call.
func (s *Client) OpenStream(id uint32) error {
	return s.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: s.Header, EndHeaders: true})
}

// LengthPrefix returns the prefix of a gRPC message of n bytes.
func LengthPrefix(n int) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(n)) }
