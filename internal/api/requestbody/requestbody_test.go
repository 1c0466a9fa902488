package requestbody

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"runtime"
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

func TestRefusedBodiesReuseTheirMemory(t *testing.T) {
	const requests, size = 200, 250 << 10
	data := make([]byte, size)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range requests {
		refused := io.MultiReader(bytes.NewReader(data), iotest.ErrReader(errors.New("refused")))
		if _, err := Read(refused, size); err == nil {
			t.Fatal("the error is lost")
		}
	}
	runtime.ReadMemStats(&after)
	// With the race detector, a pool drops a quarter of its items.
	if cost := (after.TotalAlloc - before.TotalAlloc) / requests; cost > size/2 {
		t.Errorf("a refused body of %d bytes has allocated %d bytes", size, cost)
	}
}

func TestBodiesShareNoMemory(t *testing.T) {
	const size = (pooledParts + 2) * maxPart
	first, err := Read(bytes.NewReader(make([]byte, size)), size)
	_, secondErr := Read(bytes.NewReader(bytes.Repeat([]byte{1}, size)), size)
	if err := errors.Join(err, secondErr); err != nil || !bytes.Equal(first, make([]byte, size)) {
		t.Errorf("the first body has changed, or a read has failed: %v", err)
	}
}
