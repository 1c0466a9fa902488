package requestbody

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

func TestRead(t *testing.T) {
	data := make([]byte, 3*maxPart)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for _, size := range []int{0, 1, bytes.MinRead, bytes.MinRead + 1, maxPart, maxPart + bytes.MinRead, len(data)} {
		want := data[:size]
		for _, announced := range []int64{-1, 1, int64(size), 1 << 62} {
			for _, split := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader} {
				if got, err := Read(split(bytes.NewReader(want)), announced); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%d bytes, announced as %d: got %d bytes, %v", size, announced, len(got), err)
				}
			}
			cut := io.MultiReader(bytes.NewReader(want), iotest.ErrReader(io.ErrUnexpectedEOF))
			if got, err := Read(cut, announced); got != nil || !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("cut after %d bytes: got %d bytes, %v", size, len(got), err)
			}
		}
	}
}
