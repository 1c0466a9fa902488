// Package grpcwire contains all code that depends on how grpc-go uses a connection: a parser of
// HTTP/2 frames that measures and limits gRPC's buffers, the codec, decompression, and batches of
// responses. See the design decisions 13 and 14 in docs/contributing/adr.
package grpcwire

import (
	"context"

	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/internal/server/limits"
)

// These are the sizes of the HTTP/2 flow control windows. Setting them turns off gRPC's automatic
// window tuning, which sends a ping for nearly every request.
const (
	// StreamWindow is the flow control window of one stream. It does not limit the message size:
	// gRPC enlarges the window for a larger message.
	StreamWindow = limits.LargeMessage
	ConnWindow   = 16 << 20
)

// Preface is the start of the HTTP/2 connection preface (RFC 9113, section 3.4). No HTTP/1 request
// starts with it.
const Preface = "PRI "

// parserOf returns the HTTP/2 frame parser for the connection of a gRPC call, or nil. Package conn
// attaches the parser to the connection's local net.Addr, which gRPC makes available in ctx.
func parserOf(ctx context.Context) *Parser {
	if p, ok := peer.FromContext(ctx); ok {
		if a, ok := p.LocalAddr.(interface{ Parser() *Parser }); ok {
			return a.Parser()
		}
	}
	return nil
}
