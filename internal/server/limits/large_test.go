package limits

import (
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
)

// limitedMember reports a memory limit in bytes.
type limitedMember struct {
	kv.StatsReporter
	limit int64
}

func (m limitedMember) MemoryUsage() kv.MemoryStats { return kv.MemoryStats{Limit: m.limit} }

func TestHugeRequestStartsWithoutGarbageNearTheMemoryLimit(t *testing.T) {
	const limit, huge, large = 256 << 20, 30 << 20, 1 << 20
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for name, reserve := range map[string]func(l *Limits, size int64) error{
		"gRPC": func(l *Limits, size int64) error {
			_, err := l.ReserveMessage(t.Context(), nil, size, nil)
			return err
		},
		"gzip": func(l *Limits, size int64) error {
			_, err := l.ReserveDecompressed(t.Context(), 1, size)
			return err
		},
		"HTTP": func(l *Limits, size int64) (err error) {
			r := httptest.NewRequest(http.MethodPut, "/", strings.NewReader(strings.Repeat("a", LargeMessage+1)))
			r.ContentLength = size
			read := func(_ http.ResponseWriter, r *http.Request) { _, err = io.Copy(io.Discard, r.Body) }
			l.DelayLargeBodies(http.HandlerFunc(read), func(*http.Request) bool { return false }).ServeHTTP(httptest.NewRecorder(), r)
			return err
		},
	} {
		for _, c := range []struct {
			size, room int64
			collects   bool
		}{{huge, 2 * huge, true}, {huge, 10 * huge, false}, {large, 2 * large, false}} {
			l := New(Options{Clients: Config{InFlightBytes: limit / 4}})
			l.opts.Stats = limitedMember{limit: limit}
			used, _ := resources.RuntimeMemory()
			debug.SetMemoryLimit(used + c.room)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			if err := reserve(l, c.size); err != nil {
				t.Fatal(err)
			}
			runtime.ReadMemStats(&after)
			if collected := after.NumForcedGC > before.NumForcedGC; collected != c.collects {
				t.Errorf("%s: %d MiB with %d MiB of room: collected is %t", name, c.size>>20, c.room>>20, collected)
			}
		}
	}
}
