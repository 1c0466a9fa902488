//go:build netns

package backups

import (
	"context"
	"encoding/hex"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/fakes3"
)

var (
	memoryKeys  = flag.Int("memory-keys", 10_000_000, "keys of TestMeasureMemory")
	restoreKeys = flag.Int("restore-keys", 1_000_000, "keys of TestMeasureRestore")
	rounds      = flag.Int("rounds", 5, "pairs of runs of TestMeasurePuts")
	duration    = flag.Duration("duration", 30*time.Second, "length of a run of TestMeasurePuts")
)

// newValue returns 100 bytes that can be compressed to about one half.
func newValue(random *rand.ChaCha8) []byte {
	var b [50]byte
	random.Read(b[:])
	return hex.AppendEncode(nil, b[:])
}

func (c *members) load(keys int) {
	random := rand.NewChaCha8([32]byte{})
	for next := 0; next < keys; {
		var txn kv.Txn
		for ; next < keys && len(txn.Success) < 5000; next++ {
			txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "key/%09d", next), Value: newValue(random)})
		}
		_, err := c.Txn(c.t.Context(), txn)
		must(c.t, err)
	}
}

func cpuTime(s *os.ProcessState) time.Duration { return s.UserTime() + s.SystemTime() }

// TestMeasurePuts compares the puts of 256 writers to three members with and without encrypted
// backups.
func TestMeasurePuts(t *testing.T) {
	var throughput, cpu []float64
	for round := range *rounds {
		var rate, cost [2]float64
		for i := range 2 {
			with := (i + round) % 2
			t.Run([]string{"without", "with"}[with], func(t *testing.T) {
				flags := [][]string{nil, {"--backup-to", t.TempDir(), encrypt(t)}}[with]
				rate[with], cost[with] = measurePuts(newMembers(t, t.TempDir(), 3, flags...).start())
				t.Logf("%.0f puts/s, %.1f µs of the members' CPU time per put", rate[with], cost[with])
			})
		}
		throughput, cpu = append(throughput, rate[1]/rate[0]), append(cpu, cost[1]/cost[0])
	}
	slices.Sort(throughput)
	slices.Sort(cpu)
	t.Logf("with backups: %.3f of the throughput (all rounds: %.3f), %.3f of the CPU time per put", throughput[*rounds/2], throughput, cpu[*rounds/2])
	if throughput[*rounds/2] < 0.95 {
		t.Error("want at least 0.95 of the throughput")
	}
}

func measurePuts(c *members) (perSecond, cpuMicros float64) {
	ctx, cancel := context.WithTimeout(c.t.Context(), *duration)
	defer cancel()
	var puts atomic.Int64
	var group sync.WaitGroup
	for writer := range 256 {
		group.Go(func() {
			for random := rand.NewChaCha8([32]byte{byte(writer)}); ctx.Err() == nil; {
				if _, err := c.Put(ctx, fmt.Sprint("key/", random.Uint64()%100_000), string(newValue(random))); err == nil {
					puts.Add(1)
				}
			}
		})
	}
	group.Wait()
	var cpu time.Duration
	for _, m := range c.cluster.Members {
		p := m.Process
		m.Kill()
		cpu += cpuTime(p.Cmd.ProcessState)
	}
	return float64(puts.Load()) / duration.Seconds(), float64(cpu.Microseconds()) / float64(puts.Load())
}

// mebibytes returns a value from the status of a process.
func mebibytes(t *testing.T, pid int, name string) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must(t, err)
	kibibytes, err := strconv.Atoi(string(regexp.MustCompile(name + `:\s*(\d+)`).FindSubmatch(status)[1]))
	must(t, err)
	return kibibytes >> 10
}

// TestMeasureMemory measures the peak of the resident memory during one encrypted backup to S3. The
// server is down until the member has the keys and has released its unused memory.
func TestMeasureMemory(t *testing.T) {
	server := fakes3.Start(t, false)
	server.Inject(unavailable)
	useS3(t, server.URL)
	c := newMembers(t, t.TempDir(), 1, "--backup-to", bucketURL, encrypt(t)).start()
	c.load(*memoryKeys)
	member := c.cluster.Members[0]
	must(t, member.Terminate())
	c.start()
	time.Sleep(20 * time.Second)
	pid := member.Cmd.Process.Pid
	must(t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)) // resets the peak
	before := mebibytes(t, pid, "VmRSS")
	cpu := func() int64 {
		s, err := c.ClusterStatus(t.Context())
		must(t, err)
		return s.Members[0].Load.ProcessorMillis
	}
	cpuBefore := cpu()
	server.Inject(nil)
	c.await("the backup", verified)
	added := mebibytes(t, pid, "VmHWM") - before
	t.Logf("%d keys: %d MiB before the backup, at most %d MiB more during it, %d ms of CPU time", *memoryKeys, before, added, cpu()-cpuBefore)
	run(t, "backup", "ls", bucketURL)
	if added > 64 {
		t.Error("want at most 64 MiB more")
	}
}

// TestMeasureRestore restores keys that were all written twice, from an S3 server with a latency of
// 20 ms.
func TestMeasureRestore(t *testing.T) {
	server := fakes3.Start(t, false)
	useS3(t, server.URL)
	c := newMembers(t, t.TempDir(), 1, "--backup-to", bucketURL, encrypt(t)).start()
	c.await("the first backup", verified)
	c.load(*restoreKeys)
	c.load(*restoreKeys)
	c.awaitUpload()
	at := time.Now()
	_, err := c.Delete(t.Context(), "key/000000000")
	must(t, err)
	must(t, c.cluster.Members[0].Terminate())
	server.Inject(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		time.Sleep(20 * time.Millisecond)
		server.ServeHTTP(w, r)
	})
	run(t, "backup", "ls", bucketURL)
	began := time.Now()
	state := run(t, "backup", "restore", bucketURL, "--at", at.Format(time.RFC3339Nano), "--data-dir", t.TempDir())
	took := time.Since(began)
	t.Logf("%d keys: %v, %v of CPU time", *restoreKeys, took.Round(time.Millisecond), cpuTime(state).Round(time.Millisecond))
	if took >= 30*time.Second {
		t.Error("want less than 30 s")
	}
}
