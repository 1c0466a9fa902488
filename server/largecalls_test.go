package server

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// announceLargeMessage starts a call, and sends only the length of its first message. It returns
// the message of the status. The call can end only if the server does not wait for the rest.
func announceLargeMessage(t *testing.T, addr, method, token string) string {
	c, err := virtual.Dial(t.Context(), addr)
	must(t, err)
	defer c.Close()
	must(t, c.SetDeadline(time.Now().Add(callTimeout)))
	_, err = c.Write([]byte(http2.ClientPreface))
	must(t, err)
	frames := http2.NewFramer(c, c)
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	header := []string{":method", "POST", ":scheme", "http", ":path", method, ":authority", "localhost", "content-type", "application/grpc"}
	if token != "" {
		header = append(header, "token", token)
	}
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for pair := range slices.Chunk(header, 2) {
		must(t, encoder.WriteField(hpack.HeaderField{Name: pair[0], Value: pair[1]}))
	}
	must(t, frames.WriteSettings())
	must(t, frames.WriteSettingsAck())
	must(t, frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true}))
	must(t, frames.WriteData(1, false, binary.BigEndian.AppendUint32([]byte{0}, 1<<20)))
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			t.Fatalf("%s with the token %q: the server waits for the message: %v", method, token, err)
		}
		if h, ok := frame.(*http2.MetaHeadersFrame); ok && h.StreamEnded() {
			return h.Fields[slices.IndexFunc(h.Fields, func(f hpack.HeaderField) bool { return f.Name == "grpc-message" })].Value
		}
	}
}

// No gRPC method receives a large message from a caller without valid credentials.
func TestLargeMessageNeedsLogin(t *testing.T) { virtual.Run(t, testLargeMessageNeedsLogin) }

func testLargeMessageNeedsLogin(t *testing.T) {
	f := newRightsCluster(t)
	p := f.members[0]
	for _, method := range p.methods() {
		for token, want := range map[string]string{"": nobody, kv.NewSecretToken(): badToken} {
			if got := announceLargeMessage(t, p.Addrs()[0].String(), method, token); rejectionIn(got) != want {
				t.Errorf("%s with the token %q: got %q, want %q", method, token, got, want)
			}
		}
	}
}
