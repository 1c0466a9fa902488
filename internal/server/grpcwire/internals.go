package grpcwire

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
)

// testedVersions lists the minor versions of gRPC with which the tests of this package and of
// package server have passed. Before you add a version, also run 'make campaign SUITE=limits' with
// it, and compare the sources that the comments in this package name.
var testedVersions = []string{"1.86"}

// Internals tracks whether it is safe to rely on gRPC's implementation details. A program that
// embeds Concord may use a gRPC version that we have not tested.
type Internals struct {
	// tested is true if Concord was tested with this version of gRPC. If it is false, the server
	// turns off the features that need gRPC's internals: delaying large requests, measuring stream
	// queues and batching responses.
	tested bool
	log    *slog.Logger
	// noStreamID is set if reading an HTTP/2 stream ID from gRPC's unexported fields has failed.
	// The memory of queued messages is then no longer limited.
	noStreamID atomic.Bool
	// idFields maps the type of a stream to the index of its ID, because a search by name is slow.
	idFields sync.Map
}

// NewInternals returns the accessor for gRPC's unexported state. Pass grpc.Version as the version.
// NewInternals logs an error if Concord has not been tested with that version of gRPC.
func NewInternals(version string, log *slog.Logger) *Internals {
	// Ignore the patch version. We rely on this package's run-time checks to catch changes in a
	// patch release.
	minor := version[:max(0, strings.LastIndexByte(version, '.'))]
	in := &Internals{tested: slices.Contains(testedVersions, minor), log: log}
	if !in.tested {
		log.Error("cannot limit the memory of large gRPC requests and of queued messages: the version of gRPC is not tested",
			"version", version, "tested", testedVersions, "next", "build the program with a tested version of google.golang.org/grpc")
	}
	return in
}

func (in *Internals) countsQueues() bool { return in.tested && !in.noStreamID.Load() }

// streamID returns the HTTP/2 stream ID of a call, which it reads from an unexported field of gRPC.
// If that fails, it logs an error and returns 0. The memory of queued gRPC messages is then no
// longer limited.
func (in *Internals) streamID(ctx context.Context) uint32 {
	if s := reflect.Indirect(reflect.ValueOf(grpc.ServerTransportStreamFromContext(ctx))); s.Kind() == reflect.Struct {
		if id := in.idField(s); id.CanUint() && id.Uint() != 0 {
			return uint32(id.Uint())
		}
	}
	if !in.noStreamID.Swap(true) {
		in.log.Error("cannot limit the memory of queued gRPC messages: the ID of a stream is not readable",
			"next", "build the program with an unmodified version of google.golang.org/grpc")
	}
	return 0
}

func (in *Internals) idField(stream reflect.Value) reflect.Value {
	index, ok := in.idFields.Load(stream.Type())
	if !ok {
		field, exists := stream.Type().FieldByName("id")
		if !exists {
			return reflect.Value{}
		}
		index, _ = in.idFields.LoadOrStore(stream.Type(), field.Index)
	}
	return stream.FieldByIndex(index.([]int))
}
