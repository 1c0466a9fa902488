package grpcwire

import (
	"bytes"
	"context"
	"reflect"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
)

// AcceptsBatches reports whether [Send] accepts a [flat.Batch] for the stream with the context ctx.
// A stream of the JSON gateway accepts no batches, because its flow control counts single messages.
func AcceptsBatches(ctx context.Context) bool {
	p := parserOf(ctx)
	return p != nil && p.internals.tested && canSend(ctx)
}

// Send sends m, which is one response or a [flat.Batch] of responses. It returns the number of
// responses. A batch bypasses stream.SendMsg. So do not pass a stream wrapper whose SendMsg must
// see every response.
func Send(stream grpc.ServerStream, m any) (responses int, err error) {
	if batch, ok := m.(*flat.Batch); ok {
		return batch.Len(), SendBatch(stream.Context(), batch)
	}
	return 1, stream.SendMsg(m)
}

// canSend reports whether [SendBatch] works for the gRPC stream with the context ctx.
func canSend(ctx context.Context) bool { return writeMethod(ctx).IsValid() }

// SendBatch sends a copy of the responses in b on the gRPC stream with the context ctx. The stream
// must accept batches; see [AcceptsBatches]. Like SendMsg, it blocks while the client does not
// read, and must not be called concurrently with other sends on the stream.
func SendBatch(ctx context.Context, b *flat.Batch) error {
	write := writeMethod(ctx)
	data := bytes.Clone(b.Bytes()) // gRPC sends the data after the call has returned
	err, _ := write.Call([]reflect.Value{
		reflect.ValueOf(data[:messagePrefix]),
		reflect.ValueOf(mem.BufferSlice{mem.SliceBuffer(data[messagePrefix:])}),
		reflect.New(write.Type().In(2).Elem()), // default options
	})[0].Interface().(error)
	return err
}

// writeMethod returns the method that gRPC's SendMsg calls to queue an encoded message:
//
//	Write(prefix []byte, data mem.BufferSlice, options *transport.WriteOptions) error
//
// The call needs reflection, because the last type is internal to gRPC. If another version of gRPC
// has no such method, the result is the zero Value, and TestBatchArrivesAsSeparateResponses fails.
func writeMethod(ctx context.Context) reflect.Value {
	stream := grpc.ServerTransportStreamFromContext(ctx)
	if stream == nil {
		return reflect.Value{}
	}
	write := reflect.ValueOf(stream).MethodByName("Write")
	if !write.IsValid() {
		return write
	}
	if t := write.Type(); t.NumIn() != 3 || t.In(0) != reflect.TypeFor[[]byte]() || t.In(1) != reflect.TypeFor[mem.BufferSlice]() ||
		t.In(2).Kind() != reflect.Pointer || t.NumOut() != 1 || t.Out(0) != reflect.TypeFor[error]() {
		return reflect.Value{}
	}
	return write
}
