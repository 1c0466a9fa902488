package grpcwire

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/server/limits"
)

func compress(data []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(data)
	_ = w.Close()
	return out.Bytes()
}

func withDeclaredSize(message []byte, size uint32) []byte {
	return binary.LittleEndian.AppendUint32(slices.Clone(message[:len(message)-4]), size)
}

func TestGunzipStopsAtTheDeclaredSize(t *testing.T) {
	large := compress(make([]byte, 16<<20))
	for name, message := range map[string][]byte{
		"false trailer": withDeclaredSize(large, 10),
		"two members":   slices.Concat(large, compress(nil)),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := gunzip(message)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, errAboveDeclaredSize) || used > 1<<20 {
			t.Errorf("%s: got the error %v after allocating %d bytes", name, err, used)
		}
	}
}

// gunzip agrees with a plain gzip reader, if the message has the size that it declares.
func FuzzGunzip(f *testing.F) {
	valid := compress([]byte("value"))
	wrongChecksum := slices.Clone(valid)
	wrongChecksum[len(valid)-5]++
	for _, seed := range [][]byte{valid, compress(nil), withDeclaredSize(valid, 6), withDeclaredSize(valid, 4), wrongChecksum} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if !isGzip(message) || declaredSize(message) > 1<<20 {
			return
		}
		var want []byte
		r, err := gzip.NewReader(bytes.NewReader(message))
		if err == nil {
			want, err = io.ReadAll(io.LimitReader(r, 2<<20))
		}
		valid := err == nil && int64(len(want)) == declaredSize(message)
		got, err := gunzip(message)
		if valid != (err == nil) || valid && !bytes.Equal(got, want) {
			t.Errorf("got %q (%v), want %q (valid: %v)", got, err, want, valid)
		}
	})
}

type scriptedStream struct {
	contextStream
	next func(any) error
}

func (s *scriptedStream) RecvMsg(m any) error { return s.next(m) }

func TestGzipCallHoldsOneRequest(t *testing.T) {
	want := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, limits.SmallMessage)}
	plain, _ := proto.Marshal(want)
	d := &Receiver{
		Codec: newBoundedCodec(1), MaxBytes: 1 << 20, Limits: limits.New(limits.Options{}),
		CheckCaller: func(context.Context) error { return nil },
	}
	stream := &scriptedStream{contextStream: contextStream{ctx: t.Context()}}
	call := &call{ServerStream: stream, receiver: d, gzip: true, mayHold: true}
	receive := func(what string, message []byte, holds bool) {
		stream.next = func(v any) error {
			return d.Codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(message[:9]), mem.SliceBuffer(message[9:])}, v)
		}
		got := new(pb.PutRequest)
		if err := call.RecvMsg(got); err != nil || !proto.Equal(got, want) {
			t.Errorf("%s: got another request (error %v)", what, err)
		}
		if used := d.Limits.Decompressed.Used(); (used > 0) != holds {
			t.Errorf("%s: the call holds %d bytes", what, used)
		}
	}
	receive("compressed", compress(plain), true)
	receive("not compressed", plain, false)
	call.end()
	receive("after the end of the handler", compress(plain), false)
}

type recordingRegistrar struct{ streams []grpc.StreamDesc }

func (r *recordingRegistrar) RegisterService(desc *grpc.ServiceDesc, _ any) { r.streams = desc.Streams }

func TestStreamsHoldNoMemory(t *testing.T) {
	handle := func(_ any, stream grpc.ServerStream) error {
		holds := true
		stream.(*call).hold(func() { holds = false })
		if holds {
			t.Error("a stream holds the memory of its request")
		}
		return nil
	}
	server := new(recordingRegistrar)
	desc := grpc.ServiceDesc{ServiceName: "concord.KVStream", Streams: []grpc.StreamDesc{{StreamName: "Combined", Handler: handle}}}
	new(Receiver).Registrar(server).RegisterService(&desc, nil)
	must(t, server.streams[0].Handler(nil, contextStream{ctx: t.Context()}))
}
