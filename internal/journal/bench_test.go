package journal

import (
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

var benchBytes = flag.Int64("journal.bytes", kv.DefaultHistoryBytes, "size of the journal in BenchmarkFullJournal")

const benchKeys = 1_000_000

// load writes JSON values of 100 bytes to a member on a real disk.
type load struct {
	*member
	index    uint64
	random   *rand.Rand
	commands [][]byte
}

func newLoad(b *testing.B) *load {
	m := &member{machine: machine.New(machine.Options{})}
	m.Journal = New(vfs.OS(), b.TempDir(), m.machine.OpenFeed(), slog.New(slog.DiscardHandler))
	m.machine.EnableHistory()
	m.machine.Bootstrap(1, []kv.Member{{ID: 1, Level: 2}})
	m.SetSpace(Space{Limit: *benchBytes, Budget: Unlimited.Budget})
	b.Cleanup(func() {
		m.Close()
		m.machine.Close()
	})
	return &load{member: m, index: 1, random: rand.New(rand.NewPCG(1, 1)), commands: make([][]byte, 1000)}
}

func (l *load) apply(commands ...[]byte) {
	l.index++
	l.machine.Apply(machine.Position{Index: l.index, Term: 1, Now: int64(l.index), Wall: epoch + int64(l.index)}, commands, nil)
	for l.machine.Maintain() {
	}
}

// put applies an entry with 1,000 puts of random keys.
func (l *load) put(prefix string) {
	for i := range l.commands {
		value := fmt.Appendf(nil, `{"id": "%016x%016x", "state": "running", "zone": "eu-west-1", "replicas": %06d}`,
			l.random.Uint64(), l.random.Uint64(), l.random.IntN(100))
		op := kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "%s%07d", prefix, l.random.IntN(benchKeys)), Value: value}
		l.commands[i] = machine.EncodeTxn(l.commands[i][:0], &kv.Txn{Success: []kv.Op{op}})
	}
	l.apply(l.commands...)
}

// BenchmarkFullJournal fills both series with changes of a million keys each, and measures queries.
func BenchmarkFullJournal(b *testing.B) {
	l, writing := newLoad(b), time.Duration(0)
	for series, prefix := range []string{machine.Main: "app/", machine.Busy: kv.ReservedPrefix} {
		for l.progress.Expired[series].Seq == 0 {
			l.put(prefix)
			began := time.Now()
			l.Expire(0)
			writing += time.Since(began)
			if l.index%100 == 0 {
				l.apply(machine.EncodeCompact(nil, l.machine.Status().Revision))
			}
		}
	}
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	s, revision := l.Stats(), l.machine.Status().Revision
	b.Logf("%d MiB, %d records of %d bytes, written in %v each; heap %d MiB",
		s.Bytes>>20, s.Records, s.Bytes/s.Records, writing/time.Duration(revision), memory.HeapAlloc>>20)
	b.Run("key", func(b *testing.B) {
		records := 0
		for b.Loop() {
			found, _ := l.records(b, kv.HistoryQuery{Key: fmt.Appendf(nil, "app/%07d", l.random.IntN(benchKeys))})
			records += len(found)
		}
		b.ReportMetric(float64(records)/float64(b.N), "records/op")
	})
	b.Run("prefix", func(b *testing.B) {
		for b.Loop() {
			l.records(b, kv.HistoryQuery{Key: []byte("app/00001"), End: []byte("app/00002")})
		}
	})
	b.Run("time", func(b *testing.B) {
		for b.Loop() {
			if _, err := l.RevisionAtTime(b.Context(), time.UnixMilli(epoch+int64(l.index/3)), nil, Now{Wall: time.UnixMilli(epoch)}); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkDeletedKeys reads the record of a revision that has deleted 10,000 keys, as an undo
// does.
func BenchmarkDeletedKeys(b *testing.B) {
	l := newLoad(b)
	for range 10 {
		l.put("app/")
	}
	l.apply(machine.EncodeTxn(nil, &kv.Txn{Success: []kv.Op{deletePrefix("app/")}}))
	for b.Loop() {
		l.records(b, kv.HistoryQuery{MinRevision: l.machine.Status().Revision})
	}
}
