// Command embedded compares stores that run in this process: Concord, hashicorp/raft with raft-wal
// and a plain Go map, and etcd's embed package. A write counts only after it is durable. Before the
// command prints a result, it reads the last written values back and compares them.
//
//	go run ./embedded -stores concord,hashicorp -members 1 -writers 1024 -rounds 3
//	go run ./embedded -mode writer -rounds 40
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cli/bench"
)

// store is a store under test.
type store interface {
	// Put returns after the write is durable on a majority of the members.
	Put(ctx context.Context, key, value []byte) error
	// Get reads a key from the local state of the member to which Put sends its writes.
	Get(ctx context.Context, key []byte) ([]byte, error)
	Close() error
}

// load describes one measurement.
type load struct {
	members, writers, keys, value int
	insert                        bool
	duration                      time.Duration
}

var openers = map[string]func(dir string, members int) (store, error){
	"concord":         openConcord,
	"concord-history": openConcordWithHistory,
	"hashicorp":       openHashicorp,
	"etcd":            openEtcd,
}

func main() {
	var l load
	stores := flag.String("stores", "concord,hashicorp,etcd", "comma-separated list of stores to measure")
	rounds := flag.Int("rounds", 3, "number of measurements per store; the stores alternate")
	dir := flag.String("dir", "", "data directory on a real disk, not in memory (default: a temporary directory)")
	mode := flag.String("mode", "overwrite", "overwrite (writes to -keys existing keys), insert (writes to new keys), or writer (compares one writer with direct disk writes)")
	w := writerLoad{}
	flag.IntVar(&w.calls, "calls", 200, "calls per round in -mode writer")
	flag.IntVar(&w.record, "record", 512, "bytes per direct disk write in -mode writer; Concord's log writes 512 B, one sector, for a put of 256 B")
	flag.IntVar(&l.members, "members", 1, "number of members, all in this process")
	flag.IntVar(&l.writers, "writers", 1024, "number of concurrent writers")
	flag.IntVar(&l.keys, "keys", 100_000, "number of keys in -mode overwrite")
	flag.IntVar(&l.value, "value", 256, "bytes per value")
	flag.DurationVar(&l.duration, "duration", 5*time.Second, "duration of one measurement")
	profile := flag.String("cpuprofile", "", "write a CPU profile of this process to this file")
	flag.Parse()
	if *profile != "" {
		f, err := os.Create(*profile)
		if err != nil {
			log.Fatal(err)
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			log.Fatal(err)
		}
		defer pprof.StopCPUProfile()
	}
	l.insert = *mode == "insert"
	if *dir == "" {
		d, err := os.MkdirTemp("", "concord-bench-")
		if err != nil {
			log.Fatal(err)
		}
		defer os.RemoveAll(d)
		*dir = d
	}
	if *mode == "writer" {
		w.rounds, w.value = max(*rounds, 1), l.value
		if err := measureWriter(context.Background(), *dir, w); err != nil {
			log.Fatal(err)
		}
		return
	}
	fmt.Printf("%s, members %d, writers %d, value %d B, GOMAXPROCS %d\n", *mode, l.members, l.writers, l.value, runtime.GOMAXPROCS(0))
	rates := map[string][]float64{}
	for round := range *rounds {
		for name := range strings.SplitSeq(*stores, ",") {
			rate, err := measure(name, fmt.Sprintf("%s/%s-%d", *dir, name, round), l)
			if err != nil {
				log.Fatalf("%s: %v", name, err)
			}
			rates[name] = append(rates[name], rate)
		}
	}
	for name := range strings.SplitSeq(*stores, ",") {
		slices.Sort(rates[name])
		fmt.Printf("median %-10s %10.0f ops/s\n", name, rates[name][len(rates[name])/2])
	}
}

// measure runs the load on a new store and returns the number of writes per second.
func measure(name, dir string, l load) (float64, error) {
	open, ok := openers[name]
	if !ok {
		return 0, fmt.Errorf("unknown store %q; use concord, hashicorp or etcd", name)
	}
	s, err := open(dir, l.members)
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	defer s.Close()
	ctx := context.Background()
	if !l.insert {
		if err := fill(ctx, s, l); err != nil {
			return 0, err
		}
	}
	runtime.GC()
	before, cpu := mallocs(), cpuTime()
	w := newWriters(s, l)
	start := time.Now()
	ops, err := w.run(ctx, l.duration)
	elapsed := time.Since(start)
	if err != nil {
		return 0, err
	}
	cpuPerOp := (cpuTime() - cpu) / time.Duration(ops)
	allocs := float64(mallocs()-before) / float64(ops)
	if err := w.verify(ctx); err != nil {
		return 0, err
	}
	p50, p99 := w.latency.Quantile(0.50), w.latency.Quantile(0.99)
	rate := float64(ops) / elapsed.Seconds()
	fmt.Printf("%-10s %10.0f ops/s  p50 %-10v p99 %-10v  %6.2f µs CPU/op  %5.1f allocs/op\n",
		name, rate, p50.Round(time.Microsecond), p99.Round(time.Microsecond), float64(cpuPerOp.Nanoseconds())/1e3, allocs)
	return rate, nil
}

// fill writes every key once, so that all measured writes are overwrites.
func fill(ctx context.Context, s store, l load) error {
	value := make([]byte, l.value)
	return bench.ForEach(ctx, l.keys, max(l.writers, 64), func(n int) error { return s.Put(ctx, keyOf(int64(n)), value) })
}

func keyOf(n int64) []byte { return fmt.Appendf(nil, "key/%012d", n) }

// writers is a group of concurrent writers. Each writer has its own keys, so that the last
// value of each key is known at the end.
type writers struct {
	store store
	load  load
	mine  []writer
	// latency contains every 16th put.
	latency bench.Histogram
}

type writer struct {
	// lastWritten contains, for each key of this writer, the number that identifies the last written value. A benchmark that inserts
	// new keys tracks only the first checkedInserts keys.
	lastWritten []uint64
	keys        [][]byte
}

// checkedInserts is the number of inserted keys that each writer reads back.
const checkedInserts = 64

func newWriters(s store, l load) *writers {
	return &writers{store: s, load: l, mine: make([]writer, l.writers)}
}

func (w *writers) run(ctx context.Context, d time.Duration) (int64, error) {
	var stop atomic.Bool
	var total atomic.Int64
	errs := make(chan error, len(w.mine))
	var group sync.WaitGroup
	for i := range w.mine {
		group.Go(func() {
			n, err := w.write(ctx, i, &stop)
			total.Add(n)
			if err != nil {
				errs <- err
			}
		})
	}
	time.Sleep(d)
	stop.Store(true)
	group.Wait()
	select {
	case err := <-errs:
		return 0, err
	default:
		return total.Load(), nil
	}
}

func (w *writers) write(ctx context.Context, i int, stop *atomic.Bool) (n int64, err error) {
	me := &w.mine[i]
	per := max(1, w.load.keys/len(w.mine))
	if w.load.insert {
		per = checkedInserts
	}
	me.lastWritten = make([]uint64, per)
	for j := range per {
		me.keys = append(me.keys, keyOf(w.number(i, int64(j), per)))
	}
	value := make([]byte, w.load.value)
	for !stop.Load() {
		slot := int(n % int64(per))
		key := me.keys[slot]
		if w.load.insert && n >= int64(per) {
			key, slot = keyOf(w.number(i, n, per)), -1
		}
		binary.LittleEndian.PutUint64(value, uint64(n)+1)
		start := time.Now()
		if err := w.store.Put(ctx, key, value); err != nil {
			return n, err
		}
		if n%16 == 0 {
			w.latency.Record(time.Since(start))
		}
		if slot >= 0 {
			me.lastWritten[slot] = uint64(n) + 1
		}
		n++
	}
	return n, nil
}

// number returns the index of the key for the n-th write of writer i. The last argument says how many keys each writer has.
func (w *writers) number(i int, n int64, per int) int64 {
	if w.load.insert {
		return int64(i) + n*int64(len(w.mine))
	}
	return int64(i)*int64(per) + n
}

// verify reads back the last value that each writer wrote to its keys.
func (w *writers) verify(ctx context.Context) error {
	checked := 0
	for i := range w.mine {
		for slot, stamp := range w.mine[i].lastWritten {
			if stamp == 0 {
				continue
			}
			checked++
			if checked > 20_000 {
				return nil
			}
			key := w.mine[i].keys[slot]
			value, err := w.store.Get(ctx, key)
			if err != nil {
				return fmt.Errorf("read back %s: %w", key, err)
			}
			want := binary.LittleEndian.AppendUint64(nil, stamp)
			if len(value) != w.load.value || !bytes.Equal(value[:8], want) {
				return fmt.Errorf("read back %s: the value is not the last acknowledged one", key)
			}
		}
	}
	return nil
}

func mallocs() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.Mallocs
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
