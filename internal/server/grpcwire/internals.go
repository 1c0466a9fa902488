package grpcwire

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
)

// testedVersions lists the minor versions of gRPC with which the tests of this package and of
// package server have passed. Before you add a version, also run 'make limits' with it, and compare
// the sources that the comments in this package name.
var testedVersions = []string{"1.85"}

// Internals decides whether a server uses the internals of gRPC. A program that embeds Concord
// chooses its own version of gRPC, and does not run Concord's tests.
//
// With an untested version, the server does not delay large requests, does not count the queues of
// streams, and sends no batches. It still counts calls and incomplete messages, because this needs
// only the frames of HTTP/2 and changes none of them.
type Internals struct {
	tested bool
	log    *slog.Logger
	// noStreamID becomes true when the ID of a stream cannot be read.
	noStreamID atomic.Bool
}

// NewInternals logs an error if version, a value of grpc.Version, is not tested.
func NewInternals(version string, log *slog.Logger) *Internals {
	// Ignore the patch number: the checks at run time are sufficient for a patch release of a tested version.
	minor := version[:max(0, strings.LastIndexByte(version, '.'))]
	in := &Internals{tested: slices.Contains(testedVersions, minor), log: log}
	if !in.tested {
		log.Error("cannot limit the memory of large gRPC requests and of queued messages: the version of gRPC is not tested",
			"version", version, "tested", testedVersions, "next", "build the program with a tested version of google.golang.org/grpc")
	}
	return in
}

func (in *Internals) countsQueues() bool { return in.tested && !in.noStreamID.Load() }

// streamID returns the HTTP/2 stream ID of a call. gRPC does not export this ID, so streamID reads
// an unexported field. If that fails, it logs an error, stops the counting of queues and returns 0.
func (in *Internals) streamID(ctx context.Context) uint32 {
	if s := reflect.Indirect(reflect.ValueOf(grpc.ServerTransportStreamFromContext(ctx))); s.Kind() == reflect.Struct {
		if id := s.FieldByName("id"); id.CanUint() && id.Uint() != 0 {
			return uint32(id.Uint())
		}
	}
	if !in.noStreamID.Swap(true) {
		in.log.Error("cannot limit the memory of queued gRPC messages: the ID of a stream is not readable",
			"next", "build the program with an unmodified version of google.golang.org/grpc")
	}
	return 0
}
