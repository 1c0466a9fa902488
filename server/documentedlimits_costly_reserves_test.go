//go:build netns

package server_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// storeUpTo adds keys until the stored data needs at least the given memory.
func (m defaultMember) storeUpTo(size int64) {
	for s := m.node.Status(); s.MemoryBytes < size; s = m.node.Status() {
		m.fill(fmt.Sprint("data/", s.Revision, "/"), 1, 32, letters(4000))
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(time.Second)
}

// incompressible returns random bytes, which differ for each seed.
func incompressible(seed, size int) string {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(value) // never fails
	return string(value)
}

// dialSlowly returns a connection on which the member can send only 64 KiB ahead of the reader.
func (m defaultMember) dialSlowly(t *testing.T) *grpc.ClientConn {
	return dial(t, m.addr, insecure.NewCredentials(), grpc.WithInitialWindowSize(64<<10),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(hundredMiB)))
}

func TestCostlyNumberOfMemoryForCrashes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startScarceMember(t, new(vfs.Mem))
		m.expect("PUT /v1/services/web/a", "", `{"address":"127.0.0.1","port":1}`, 200, "")
		calls := pb.NewKVClient(m.dialSlowly(t))
		crash := &pb.PutRequest{Key: servicekey.Ref{Service: "web", ID: "a"}.CrashKey(), Value: []byte("{}")}
		m.use(93.7)
		m.must(calls.Put(t.Context(), crash))
		m.use(93.8)
		if _, err := calls.Put(t.Context(), crash); err == nil || !strings.Contains(err.Error(), "space exceeded") {
			t.Errorf("got %v, want a lack of memory", err)
		}
	})
}

func TestCostlyNumberOfMemoryForMassFailures(t *testing.T) {
	for percent, want := range map[float64]string{93.6: "true", 93.8: ""} {
		virtual.Subtest(t, fmt.Sprint(percent), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.expect("PUT /v1/services/web/lasting?ttl=1h", "", `{"address":"127.0.0.1","port":1}`, 200, "")
			for i := range 5 {
				m.expect(fmt.Sprintf("PUT /v1/services/web/%d?ttl=30s", i), "", `{"address":"127.0.0.1","port":1}`, 200, "")
			}
			m.use(percent)
			time.Sleep(time.Minute)
			if got := m.expect("GET /v1/services/web", "", "", 200, "").Header.Get("Concord-Mass-Failure"); got != want {
				t.Errorf("the header of a mass failure is %q, want %q", got, want)
			}
		})
	}
}

func TestCostlyNumberOfStoredBytesForServices(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startScarceMember(t, new(vfs.Mem))
		// 93.75 % is 96,000 KiB. The stored data grows in steps of up to 2 MiB.
		for i, c := range []struct{ storedKiB, status int }{{93_900, 200}, {96_000, 429}} {
			m.use(-20) // lets the data grow beyond 87.5 %
			m.expect(fmt.Sprint("PUT /v1/services/web/", i, "?ttl=1h"), "", `{"address":"127.0.0.1","port":1}`, 200, "")
			m.storeUpTo(int64(c.storedKiB) << 10)
			m.use(99)
			t.Logf("%d KiB are stored", m.node.Status().MemoryBytes>>10)
			m.expect(fmt.Sprint("PUT /v1/service-maintenance/web/", i), "", "", c.status, "")
		}
	})
}

// expectPace checks that the rate of puts to q/ is a tenth of availableKiB per second.
func (m scarceMember) expectPace(availableKiB int) {
	const putKiB, burst = 1400, 250 * time.Millisecond
	began := time.Now()
	m.expect("PUT /v1/keys/q/first", "", letters(putKiB<<10), 201, "")
	m.expect("PUT /v1/keys/q/next", "", "1", 201, "")
	want := putKiB*10*time.Second/time.Duration(availableKiB) - burst
	if got := time.Since(began); (got - want).Abs() > 10*time.Millisecond {
		m.t.Errorf("the response came after %v, want %v", got, want)
	}
}

// A sixteenth of the limit is 6,400 KiB.
func TestCostlyNumberOfPaceReserveForOldRevisions(t *testing.T) {
	for oldKiB, reserveKiB := range map[int]int{6000: 0, 7000: 600, 12_000: 5600, 16_000: 6400} {
		virtual.Subtest(t, fmt.Sprint(oldKiB), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/","max_keys":10}`, 200, "")
			for range 1 + oldKiB/1000 {
				m.fill("k", 0, 0, letters(1000<<10))
			}
			m.use(87.5 - 22_000.0/1024)
			m.expectPace(22_000 - reserveKiB)
		})
	}
}

// startWithSlowBackup returns a member whose backup holds 16 MiB of compacted values.
func startWithSlowBackup(t *testing.T) scarceMember {
	disk := newStoppingDisk(t, vfs.OpWrite, "snap")
	m := startScarceMember(t, &disk.Mem)
	m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/","max_keys":10}`, 200, "")
	for i := range 16 {
		m.fill("k", i, i, incompressible(i, 1<<20))
	}
	disk.stop()
	go func() { _ = m.node.Backup(t.Context(), io.Discard) }() // ends with the test
	poll.Until(t, "the backup waits for the disk", func() bool { return disk.blocked.Load() > 0 })
	m.fill("k", 0, 15, "")
	m.must(m.node.Compact(t.Context(), m.node.Status().Revision))
	time.Sleep(time.Second)
	return m
}

func TestCostlyNumberOfPaceReserveForBackups(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startWithSlowBackup(t)
		m.use(87.5 - 14_000.0/1024)
		m.expectPace(14_000 - 6400)
	})
}

// The reserve takes all free memory. At 1/256 of the limit, the first put would count for 25 s.
func TestCostlyNumberOfOnePutInTenSeconds(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const next = 9750 * time.Millisecond // ten seconds minus the burst
		m := startWithSlowBackup(t)
		m.use(87.5 - 6000.0/1024)
		began := time.Now()
		m.expect("PUT /v1/keys/q/first", "", letters(1000<<10), 201, "")
		time.Sleep(next - 2100*time.Millisecond)
		m.expect("PUT /v1/keys/q/next", "", "1", 429, "OVERLOADED")
		time.Sleep(200 * time.Millisecond)
		m.expect("PUT /v1/keys/q/next", "", "1", 201, "")
		if got := time.Since(began); (got - next).Abs() > 20*time.Millisecond {
			t.Errorf("the second put has ended after %v, want %v", got, next)
		}
	})
}

// A result counts twice, so one of 16,640 KiB raises the memory use from 80 % to 112.5 %.
func TestCostlyNumberOfMemoryDuringReads(t *testing.T) {
	for sizeKiB, want := range map[int]int{16_639: 200, 16_641: 429} {
		virtual.Subtest(t, fmt.Sprint(sizeKiB), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.fill("k", 0, 0, letters(sizeKiB<<10))
			m.use(80)
			m.expect("GET /v1/keys/k00000", "", "", want, "")
		})
	}
}

// watchLastWrite watches a prefix from the last revision on a new connection, and reads no event.
func (m defaultMember) watchLastWrite(t *testing.T, prefix string) pb.Watch_WatchClient {
	stream := must(pb.NewWatchClient(m.dialSlowly(t)).Watch(t.Context()))(t)
	create := &pb.WatchCreateRequest{
		Key: []byte(prefix), RangeEnd: kv.Prefix([]byte(prefix)), StartRevision: int64(m.node.Status().Revision),
	}
	m.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	m.must(stream.Recv())
	return stream
}

// Half of the free memory plus 1/16 of the limit is 16,640 KiB, or ten values of 1,664 KiB.
func TestCostlyNumberOfEventBytes(t *testing.T) {
	for valueKiB, want := range map[int]int{1663: 10, 1665: 0} {
		virtual.Subtest(t, fmt.Sprint(valueKiB), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.fill("k", 1, 10, letters(valueKiB<<10))
			m.use(80)
			r := must(m.watchLastWrite(t, "k").Recv())(t)
			if ended := r.Canceled && strings.Contains(r.CancelReason, "too large"); len(r.Events) != want || ended != (want == 0) {
				t.Errorf("got %d events and the reason %q, want %d events", len(r.Events), r.CancelReason, want)
			}
		})
	}
}

// Events count twice, so half of the limit has room for 25,600 KiB.
func TestCostlyNumberOfEventPoolBytes(t *testing.T) {
	for totalKiB, wantWait := range map[int]bool{25_590: false, 25_610: true} {
		virtual.Subtest(t, fmt.Sprint(totalKiB), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.fill("k", 0, 0, letters(totalKiB/2<<10))
			m.use(30)
			m.watchLastWrite(t, "k") // holds its event until the member disconnects it
			time.Sleep(100 * time.Millisecond)
			began := time.Now()
			events := len(must(m.watchLastWrite(t, "k").Recv())(t).Events)
			if got := time.Since(began); events != 1 || (got > time.Second) != wantWait {
				t.Errorf("got %d events after %v, want one, with a wait: %v", events, got, wantWait)
			}
		})
	}
}
