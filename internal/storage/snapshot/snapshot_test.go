package snapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/crashpoint"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func randomState(seed uint64, n int) []byte {
	b := make([]byte, n)
	rng := rand.New(rand.NewPCG(seed, 0))
	for i := range b {
		b[i] = byte(rng.Uint32() >> 8)
	}
	return b
}

func writeInPieces(b []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		for len(b) > 0 {
			n := min(len(b), 777)
			if _, err := w.Write(b[:n]); err != nil {
				return err
			}
			b = b[n:]
		}
		return nil
	}
}

func sampleMeta(index uint64) Meta {
	return Meta{Index: index, Term: index / 10, ConfState: []byte{1, 2, 3, byte(index)}, Cluster: 77, Time: -5, Hash: index * 31}
}

func equalMeta(a, b Meta) bool {
	return bytes.Equal(a.ConfState, b.ConfState) && a.Index == b.Index && a.Term == b.Term &&
		a.Cluster == b.Cluster && a.Time == b.Time && a.Hash == b.Hash && a.Size == b.Size
}

func mustOpen(t testing.TB, fs vfs.FS, dir string, chunk int) *Store {
	t.Helper()
	s, err := Open(fs, dir, Options{ChunkSize: chunk})
	must(t, err)
	return s
}

func checkSnapshot(t testing.TB, s *Store, index uint64, want []byte) {
	t.Helper()
	r, err := s.Open(index)
	must(t, err)
	m := sampleMeta(index)
	m.Size = int64(len(want))
	if !equalMeta(r.Meta(), m) {
		t.Fatalf("metadata is %+v, want %+v", r.Meta(), m)
	}
	got, err := io.ReadAll(r)
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Fatal("the state differs from the one written")
	}
	must(t, r.Close())
}

func TestCreateReadSendReceive(t *testing.T) {
	for _, fs := range []vfs.FS{&vfs.Mem{}, vfs.OS()} {
		dir := "snap"
		if fs == vfs.OS() {
			dir = filepath.Join(t.TempDir(), "snap")
		}
		for i, size := range []int{0, 1, 999, 1000, 1001, 123_456} {
			s := mustOpen(t, fs, dir, 1000)
			index := uint64(10 * (i + 1))
			want := randomState(index, size)
			m, err := s.Create(sampleMeta(index), writeInPieces(want))
			must(t, err)
			if m.Size != int64(size) {
				t.Fatalf("size is %d, want %d", m.Size, size)
			}
			checkSnapshot(t, s, index, want)
			var file bytes.Buffer
			must(t, s.SendTo(index, &file))
			vm, err := Verify(bytes.NewReader(file.Bytes()))
			must(t, err)
			if !equalMeta(vm, m) {
				t.Fatalf("Verify returned %+v, want %+v", vm, m)
			}
			other := mustOpen(t, &vfs.Mem{}, "x", 0)
			file.WriteString("bytes of the next message")
			_, err = other.Receive(&file)
			must(t, err)
			checkSnapshot(t, other, index, want)
			s = mustOpen(t, fs, dir, 0)
			checkSnapshot(t, s, index, want)
			if got := s.List(); len(got) != i+1 || !equalMeta(got[0], m) {
				t.Fatalf("List returned %+v, want %d snapshots and %+v first", got, i+1, m)
			}
		}
	}
}

// TestFlippedBitIsDetected flips each bit of a snapshot file. All read functions must
// report the damage near its position, and must not return wrong data.
func TestFlippedBitIsDetected(t *testing.T) {
	fs := &vfs.Mem{}
	s := mustOpen(t, fs, "snap", 300)
	want := randomState(7, 3*300+50)
	_, err := s.Create(sampleMeta(70), writeInPieces(want))
	must(t, err)
	path := s.path(70)
	whole, err := fs.ReadFile(path)
	must(t, err)
	for off := range int64(len(whole)) {
		for bit := range 8 {
			must(t, fs.Flip(path, off, 1<<bit))
			b, err := fs.ReadFile(path)
			must(t, err)
			var c *CorruptError
			if _, err := Verify(bytes.NewReader(b)); !errors.As(err, &c) {
				t.Fatalf("byte %d bit %d: Verify returned %v, want a CorruptError", off, bit, err)
			}
			if length := off >= 16 && off < preludeSize; off < c.Offset && !length {
				t.Fatalf("byte %d bit %d: damage reported later, at byte %d", off, bit, c.Offset)
			}
			got, err := readAll(s, 70)
			if err == nil || !bytes.HasPrefix(want, got) {
				t.Fatalf("byte %d bit %d: Read returned %d bytes and error %v", off, bit, len(got), err)
			}
			sender := mustOpen(t, fs, "snap", 0)
			if err := sender.SendTo(70, io.Discard); !errors.As(err, &c) || c.File != path || len(sender.List()) != 0 {
				t.Fatalf("byte %d bit %d: SendTo returned %v, want a CorruptError; List returned %v, want none", off, bit, err, sender.List())
			}
			fresh := mustOpen(t, fs, "snap", 0)
			_ = fresh.Retain(2)
			if _, err := fresh.Verify(70); err == nil {
				t.Fatalf("byte %d bit %d: Store.Verify reports no error", off, bit)
			}
			if len(fresh.List()) != 0 || len(fresh.Damaged()) != 1 {
				t.Fatalf("byte %d bit %d: List returned %v, want none; Damaged returned %v, want one", off, bit, fresh.List(), fresh.Damaged())
			}
			must(t, fs.Flip(path, off, 1<<bit))
		}
	}
	checkSnapshot(t, s, 70, want)
}

func readAll(s *Store, index uint64) ([]byte, error) {
	r, err := s.Open(index)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(r)
	return b, errors.Join(err, r.Close())
}

func TestTruncatedAndExtendedFiles(t *testing.T) {
	var file bytes.Buffer
	_, err := encode(&file, sampleMeta(70), 300, writeInPieces(randomState(7, 900)))
	must(t, err)
	whole := file.Bytes()
	try := func(what string, b []byte) {
		t.Helper()
		var c *CorruptError
		if _, err := Verify(bytes.NewReader(b)); !errors.As(err, &c) {
			t.Fatalf("%s: Verify returned %v, want a CorruptError", what, err)
		}
		fs := &vfs.Mem{}
		must(t, fs.MkdirAll("snap"))
		must(t, fs.WriteFile(filepath.Join("snap", "0000000000000046.snap"), b))
		s := mustOpen(t, fs, "snap", 0)
		if _, err := s.Verify(70); !errors.As(err, &c) {
			t.Fatalf("%s: Store.Verify returned %v, want a CorruptError", what, err)
		}
		if len(s.List()) != 0 || len(s.Damaged()) != 1 {
			t.Fatalf("%s: List returned %v, want none; Damaged returned %v, want one", what, s.List(), s.Damaged())
		}
	}
	for n := range whole {
		try(fmt.Sprintf("truncated to %d bytes", n), whole[:n])
	}
	try("one additional byte", append(bytes.Clone(whole), 0))
	head, chunk := fixedHeaderSize+4+crcSize, 308
	swapped := bytes.Clone(whole)
	copy(swapped[head:], whole[head+chunk:head+2*chunk])
	copy(swapped[head+chunk:], whole[head:head+chunk])
	try("two chunks exchanged", swapped)
	try("a chunk missing", append(bytes.Clone(whole[:head+chunk]), whole[head+2*chunk:]...))
	try("a chunk repeated", append(bytes.Clone(whole[:head+chunk]), whole[head:]...))
}

func TestNewerFormat(t *testing.T) {
	var file bytes.Buffer
	_, err := Write(&file, sampleMeta(70), writeInPieces(nil))
	must(t, err)
	b := file.Bytes()
	b[len(magic)]++
	size := fixedHeaderSize + 4 + crcSize
	binary.LittleEndian.PutUint32(b[size-crcSize:], crc32.Checksum(b[:size-crcSize], castagnoli))
	if _, err := Verify(bytes.NewReader(b)); !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), "format 2") {
		t.Fatalf("Verify returned %v, want ErrFormat with the format version", err)
	}
	fs := &vfs.Mem{}
	must(t, fs.MkdirAll("snap"))
	must(t, fs.WriteFile("snap/0000000000000046.snap", b))
	if _, err := Open(fs, "snap", Options{}); !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), "0046.snap") {
		t.Fatalf("Open returned %v, want ErrFormat with the file name", err)
	}
}

func TestRetain(t *testing.T) {
	fs := &vfs.Mem{}
	s := mustOpen(t, fs, "snap", 100)
	for i := uint64(1); i <= 6; i++ {
		_, err := s.Create(sampleMeta(i), writeInPieces(randomState(i, 1000)))
		must(t, err)
	}
	reader, err := s.Open(1)
	must(t, err)
	must(t, fs.Flip(s.path(5), 500, 1)) // only reading the chunks detects this
	s = mustOpen(t, fs, "snap", 0)
	must(t, s.Retain(2))
	var left []uint64
	for _, m := range s.List() {
		left = append(left, m.Index)
	}
	if want := []uint64{6, 4}; !slices.Equal(left, want) {
		t.Fatalf("retained snapshots %v, want %v", left, want)
	}
	if d := s.Damaged(); len(d) != 1 {
		t.Fatalf("damaged snapshots %v, want one", d)
	}
	if b, err := io.ReadAll(reader); err != nil || !bytes.Equal(b, randomState(1, 1000)) {
		t.Fatalf("a reader that was open when its file was removed returned %v", err)
	}
	must(t, reader.Close())
	if _, err := s.Open(1); !errors.Is(err, ErrNotFound) {
		t.Fatalf("Open of a removed snapshot returned %v, want ErrNotFound", err)
	}
	if _, err := s.Open(5); err == nil {
		t.Fatal("a damaged snapshot was opened")
	}
}

// TestErrorAtEachOperation ends each run with a power failure. The last snapshots that Create
// returned must exist, all listed snapshots must be valid, and no temporary files may remain.
func TestErrorAtEachOperation(t *testing.T) {
	crashpoint.Each(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
		var done []uint64
		disk.Interrupt(func() {
			s, err := Open(disk, "snap", Options{ChunkSize: 200})
			for i := uint64(1); i <= 4 && err == nil; i++ {
				if _, err = s.Create(sampleMeta(i), writeInPieces(randomState(i, 700))); err == nil {
					done = append(done, i)
					err = s.Retain(2)
				}
			}
			readWasRepeated := err == nil && disk.FailsOneRead()
			if !errors.Is(err, disk.Injected()) && !readWasRepeated {
				t.Fatalf("got the error %v, want %v", err, disk.Injected())
			}
		})
		disk.Crash(disk.Rand)
		s := mustOpen(t, disk, "snap", 0)
		for _, i := range done[max(0, len(done)-2):] {
			checkSnapshot(t, s, i, randomState(i, 700))
		}
		for _, m := range s.List() {
			checkSnapshot(t, s, m.Index, randomState(m.Index, 700))
		}
		names, err := disk.ReadDir("snap")
		must(t, err)
		if len(s.Damaged()) != 0 || len(names) != len(s.List()) {
			t.Fatalf("files %v, List %v, damaged %v", names, s.List(), s.Damaged())
		}
	})
}

// TestCrashAtRandomOperation simulates a power failure at a random operation.
func TestCrashAtRandomOperation(t *testing.T) {
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 2))
		stop := errors.New("power")
		n, at := 0, 1+rng.IntN(60)
		fs := &vfs.Mem{Hook: func(vfs.Op) error {
			n++
			if n >= at {
				return stop
			}
			return nil
		}}
		var done []uint64
		s, err := Open(fs, "snap", Options{ChunkSize: 100})
		for i := uint64(1); i <= 5 && err == nil; i++ {
			if _, err = s.Create(sampleMeta(i), writeInPieces(randomState(i, rng.IntN(1000)))); err == nil {
				done = append(done, i)
				err = s.Retain(2)
			}
		}
		fs.Hook = nil
		fs.Crash(rng)
		s = mustOpen(t, fs, "snap", 0)
		listed := make(map[uint64]bool)
		for _, m := range s.List() {
			listed[m.Index] = true
			if _, err := s.Verify(m.Index); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for _, i := range done[max(0, len(done)-2):] {
			if !listed[i] {
				t.Fatalf("seed %d: snapshot %d is lost, remaining: %v", seed, i, s.List())
			}
		}
		if len(s.Damaged()) > 0 {
			t.Fatalf("seed %d: damaged snapshots: %v", seed, s.Damaged())
		}
	}
}

func TestWriterErrors(t *testing.T) {
	fs := &vfs.Mem{}
	s := mustOpen(t, fs, "snap", 0)
	boom := errors.New("boom")
	_, err := s.Create(sampleMeta(1), func(w io.Writer) error { return boom })
	if !errors.Is(err, boom) {
		t.Fatalf("got error %v, want %v", err, boom)
	}
	if _, err := s.Receive(io.MultiReader(strings.NewReader("concord"), &errorReader{boom})); !errors.Is(err, boom) {
		t.Fatalf("got error %v, want %v", err, boom)
	}
	if names, err := fs.ReadDir("snap"); err != nil || len(names) > 0 {
		t.Fatalf("remaining files: %v, %v", names, err)
	}
	if _, err := s.Create(Meta{ConfState: make([]byte, maxConfSize+1)}, writeInPieces(nil)); err == nil {
		t.Fatal("a configuration above the size limit was accepted")
	}
}

type errorReader struct{ err error }

func (f *errorReader) Read([]byte) (int, error) { return 0, f.err }

func FuzzVerify(f *testing.F) {
	for _, n := range []int{0, 10, 900} {
		var file bytes.Buffer
		if _, err := encode(&file, sampleMeta(3), 300, writeInPieces(randomState(1, n))); err != nil {
			f.Fatal(err)
		}
		f.Add(file.Bytes())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := Verify(bytes.NewReader(b))
		fs := &vfs.Mem{}
		must(t, fs.WriteFile("f", b))
		file, ferr := fs.OpenFile("f", os.O_RDONLY)
		must(t, ferr)
		r, rerr := NewReader(file, "f")
		var got []byte
		if rerr == nil {
			got, rerr = io.ReadAll(r)
		}
		if (err == nil) != (rerr == nil) {
			t.Fatalf("Verify returned %v, but Reader returned %v", err, rerr)
		}
		if err == nil && int64(len(got)) != m.Size {
			t.Fatalf("the state has %d bytes, but Meta.Size is %d", len(got), m.Size)
		}
	})
}

func BenchmarkVerify(b *testing.B) {
	s := mustOpen(b, vfs.OS(), b.TempDir(), 0)
	data := randomState(1, 1<<20)
	_, err := s.Create(sampleMeta(1), func(w io.Writer) error {
		for range 256 {
			if _, err := w.Write(data); err != nil {
				return err
			}
		}
		return nil
	})
	must(b, err)
	b.SetBytes(256 << 20)
	for b.Loop() {
		if _, err := s.Verify(1); err != nil {
			b.Fatal(err)
		}
	}
}
