package grpcwire

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"sync"

	"google.golang.org/grpc"
)

// Constants of the gzip format (RFC 1952, section 2.3).
const (
	gzipName = "gzip"
	// No protobuf message starts with gzipMagic, because its first byte has an invalid wire type.
	gzipMagic = "\x1f\x8b"
	// gzipFraming is the size of the shortest header and the trailer together.
	gzipFraming = 18
)

var errAboveDeclaredSize = errors.New("the data is longer than its gzip trailer states; send each message as one gzip member")

// KeepCompressed returns the option that makes a server pass gzip messages to its codec unchanged.
// The services of this server must be registered through [Receiver.Registrar].
func KeepCompressed() grpc.ServerOption {
	//lint:ignore SA1019 its replacement would affect all servers and clients of the process
	return grpc.RPCDecompressor(gzipKeeper{})
}

type gzipKeeper struct{}

func (gzipKeeper) Type() string { return gzipName }

func (gzipKeeper) Do(r io.Reader) ([]byte, error) {
	var message bytes.Buffer
	if sized, ok := r.(interface{ Remaining() int }); ok {
		message.Grow(sized.Remaining() + bytes.MinRead)
	}
	if _, err := message.ReadFrom(r); err != nil {
		return nil, err
	}
	if !isGzip(message.Bytes()) {
		return nil, gzip.ErrHeader
	}
	return message.Bytes(), nil
}

func isGzip(message []byte) bool {
	return len(message) >= gzipFraming && bytes.HasPrefix(message, []byte(gzipMagic))
}

// declaredSize returns the size after decompression that the trailer of a gzip message states.
func declaredSize(message []byte) int64 {
	return int64(binary.LittleEndian.Uint32(message[len(message)-4:]))
}

var gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}

// gunzip decompresses a gzip message. It stops with an error at the first byte above the declared
// size, so a client gains no memory by declaring less than it sends.
func gunzip(message []byte) ([]byte, error) {
	r := gzipReaders.Get().(*gzip.Reader)
	defer gzipReaders.Put(r)
	source := bytes.NewReader(message)
	defer source.Reset(nil) // the pool must not keep the message
	if err := r.Reset(source); err != nil {
		return nil, err
	}
	data := make([]byte, declaredSize(message))
	if _, err := io.ReadFull(r, data); err != nil {
		return nil, err
	}
	extra, err := io.CopyN(io.Discard, r, 1) // reaching the end also verifies the checksum
	if extra > 0 {
		return nil, errAboveDeclaredSize
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	return data, nil
}
