//go:build linux

package mvcc

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"
	"unsafe"

	"github.com/concord-kv/concord/kv"
	"golang.org/x/sys/unix"
)

// threadTime returns the CPU time of this thread, which is less affected by other
// processes than wall time.
func threadTime() time.Duration {
	var r unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_THREAD, &r); err != nil {
		panic(err)
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

func gcCPU() float64 {
	s := []metrics.Sample{{Name: "/cpu/classes/gc/total:cpu-seconds"}}
	metrics.Read(s)
	return s[0].Value.Float64()
}

func heapObjects() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapObjects
}

// BenchmarkStore measures the basic operations at two store sizes. Each operation has a
// fixed number of iterations, independent of b.N.
func BenchmarkStore(b *testing.B) {
	for _, size := range []struct{ keys, value int }{{1_000_000, 256}, {5_000_000, 64}} {
		b.Run(fmt.Sprintf("keys=%d/value=%d", size.keys, size.value), func(b *testing.B) {
			for range b.N {
				benchStore(b, size.keys, size.value)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

func timed(b *testing.B, n int, name string, f func(i int)) {
	start, cpu := time.Now(), threadTime()
	for i := range n {
		f(i)
	}
	b.ReportMetric(float64((threadTime()-cpu).Nanoseconds())/float64(n), "cpu-ns/"+name)
	b.ReportMetric(float64(time.Since(start).Nanoseconds())/float64(n), "ns/"+name)
}

func benchStore(b *testing.B, keys, valueSize int) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const n = 1_000_000
	objects := heapObjects()
	s := New(Options{})
	defer s.Close()
	value := bytes.Repeat([]byte("v"), valueSize)
	rng := rand.New(rand.NewPCG(1, 2))
	picks := make([]uint32, n)
	for i := range picks {
		picks[i] = rng.Uint32N(uint32(keys))
	}
	var key []byte
	put := func(i int) {
		key = benchKey(key, i)
		tx := s.Begin()
		tx.Put(key, value, 0, 0)
		tx.Commit()
	}
	timed(b, n, "makekey", func(i int) { key = benchKey(key, int(picks[i])) })
	timed(b, keys, "insert", put)
	st := s.Stats()
	b.ReportMetric(float64(st.MemoryBytes)/float64(keys)-float64(32+valueSize), "B-overhead/key")
	b.ReportMetric(float64(st.MemoryBytes)/(1<<20), "MiB")
	b.ReportMetric((float64(heapObjects())-float64(objects))/float64(keys), "objects/key")
	cpu := gcCPU()
	runtime.GC()
	b.ReportMetric((gcCPU()-cpu)*1000, "ms-gc")
	timed(b, n, "get", func(i int) {
		key = benchKey(key, int(picks[i]))
		if x, ok := s.Get(key); !ok || len(x.Value) != valueSize {
			b.Fatal("key not found")
		}
	})
	timed(b, n, "view", func(int) { s.View().Close() })
	timed(b, n, "overwrite", func(i int) { put(int(picks[i])) })
	v := s.View()
	timed(b, n, "overwrite-viewed", func(i int) { put(int(picks[i])) })
	v.Close()
	v = s.View()
	defer v.Close()
	count := 0
	timed(b, 1, "scan-all", func(int) {
		s.scan([]byte{0}, []byte{0}, v.rev, func(found []keyVersion) bool {
			for _, f := range found {
				count += int(newRecord(s.key(f.key), s.version(f.version)).Value[0] & 1)
			}
			return true
		})
	})
	whole := &kv.Range{Key: []byte{0}, End: []byte{0}}
	timed(b, 1, "count-all", func(int) {
		r, err := v.Range(&kv.Range{Key: whole.Key, End: whole.End, CountOnly: true})
		if err != nil || r.Count != int64(keys) {
			b.Fatal(r.Count, err)
		}
	})
	timed(b, 1, "range-all", func(int) {
		r, err := v.Range(whole)
		if err != nil || len(r.KVs) != keys {
			b.Fatal(err)
		}
	})
}

// BenchmarkGoMap measures a Go map with slices, for comparison on a busy machine.
func BenchmarkGoMap(b *testing.B) {
	const keys, n = 1_000_000, 1_000_000
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	rng := rand.New(rand.NewPCG(1, 2))
	for range b.N {
		m := map[string][]byte{}
		var key []byte
		timed(b, keys, "insert", func(i int) {
			key = benchKey(key, i)
			m[string(key)] = bytes.Repeat([]byte("v"), 256)
		})
		timed(b, n, "get", func(i int) {
			key = benchKey(key, int(rng.Uint32N(keys)))
			if x := bytes.Clone(m[string(key)]); len(x) != 256 {
				b.Fatal("key not found")
			}
		})
	}
}

// BenchmarkSnapshot writes and loads a million keys with values of 256 bytes.
func BenchmarkSnapshot(b *testing.B) {
	const keys = 1_000_000
	s := New(Options{})
	defer s.Close()
	value := bytes.Repeat([]byte("v"), 256)
	var key []byte
	for i := range keys {
		key = benchKey(key, i)
		tx := s.Begin()
		tx.Put(key, value, 0, 0)
		tx.Commit()
	}
	v := s.View()
	defer v.Close()
	var buf bytes.Buffer
	if _, err := v.WriteTo(&buf); err != nil {
		b.Fatal(err)
	}
	b.Run("write", func(b *testing.B) {
		b.SetBytes(int64(buf.Len()))
		for b.Loop() {
			if _, err := v.WriteTo(io.Discard); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("load", func(b *testing.B) {
		b.SetBytes(int64(buf.Len()))
		for b.Loop() {
			s := New(Options{})
			if err := s.Load(bytes.NewReader(buf.Bytes()), 2); err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(float64(s.Stats().MemoryBytes)/(1<<20), "MiB")
			s.Close()
		}
	})
}

// BenchmarkSnapshotHistory writes a snapshot of 100,000 keys with ten versions each,
// written in random order. Values have 256 bytes.
func BenchmarkSnapshotHistory(b *testing.B) {
	const keys, versions = 100_000, 10
	s := New(Options{})
	defer s.Close()
	value := bytes.Repeat([]byte("v"), 256)
	rng := rand.New(rand.NewPCG(1, 2))
	var key []byte
	for i := range keys * versions {
		if i >= keys {
			i = int(rng.Uint32N(keys))
		}
		key = benchKey(key, i)
		tx := s.Begin()
		tx.Put(key, value, 0, 0)
		tx.Commit()
	}
	v := s.View()
	defer v.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cpu := threadTime()
	for b.Loop() {
		if _, err := v.WriteTo(io.Discard); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64((threadTime()-cpu).Nanoseconds())/float64(b.N*keys*versions), "cpu-ns/version")
}

// BenchmarkGet reads random keys of a million with values of 256 bytes. Most of them
// are not in the processor cache.
func BenchmarkGet(b *testing.B) {
	const keys = 1_000_000
	s := New(Options{})
	defer s.Close()
	value := bytes.Repeat([]byte("v"), 256)
	var key []byte
	for i := range keys {
		key = benchKey(key, i)
		tx := s.Begin()
		tx.Put(key, value, 0, 0)
		tx.Commit()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	rng := rand.New(rand.NewPCG(1, 2))
	b.ReportAllocs()
	b.ResetTimer()
	cpu := threadTime()
	for range b.N {
		key = benchKey(key, int(rng.Uint32N(keys)))
		if x, ok := s.Get(key); !ok || len(x.Value) != len(value) {
			b.Fatal("key not found")
		}
	}
	b.ReportMetric(float64((threadTime()-cpu).Nanoseconds())/float64(b.N), "cpu-ns/get")
	b.ReportMetric(missTime(b), "cpu-ns/miss")
}

// missTime measures a cache miss that the next access depends on, in an equal amount of
// memory. A get causes four consecutive misses of this kind.
func missTime(b *testing.B) float64 {
	const words, steps = 300 << 20 / 8, 1_000_000
	p := mapAligned(words*8, pageSize)
	defer unmapMemory(p, words*8)
	w := unsafe.Slice((*uint64)(p), words)
	rng := rand.New(rand.NewPCG(3, 4))
	for i := 0; i < words; i += 8 { // one word per cache line; the words form a random path
		w[i] = rng.Uint64N(words) &^ 7
	}
	at, cpu := uint64(0), threadTime()
	for i := range uint64(steps) {
		at = (w[at] + i*8) % words // i avoids short cycles
	}
	took := threadTime() - cpu
	if at > words {
		b.Fatal("the path left the array")
	}
	return float64(took.Nanoseconds()) / steps
}
