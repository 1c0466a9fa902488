//go:build netns

package server_test

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestCostlyNumberOfQuotas(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		const quota = `{"prefix":"%05d/","max_keys":%d}`
		for i := 1; i <= 10_000 && !t.Failed(); i++ {
			m.expect("PUT /v1/cluster/quotas", "", fmt.Sprintf(quota, i, 1), 200, "")
		}
		m.expect("PUT /v1/cluster/quotas", "", fmt.Sprintf(quota, 10_001, 1), 409, "maximum of 10000 quotas")
		m.expect("PUT /v1/cluster/quotas", "", fmt.Sprintf(quota, 10_000, 2), 200, "")
	})
}

// expectHistoryShare calls write with more random bytes than a share of the history can store, and
// checks the size of the history.
func (m defaultMember) expectHistoryShare(sixteenths, valueBytes int, write func(i int, value []byte)) {
	const size = 2 << 20
	m.expect("PUT /v1/cluster/history", "", fmt.Sprintf(`{"max_bytes":%d}`, size), 200, "")
	share := size / 16 * sixteenths
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, valueBytes)
	for i := 0; i < 2*share/valueBytes && !m.t.Failed(); i++ {
		m.must(random.Read(value))
		write(i, value)
		// A file grows by all records of 5 s, and five would exceed 15 % of the smallest share.
		time.Sleep(6 * time.Second)
	}
	time.Sleep(10 * time.Second)
	got := int(resultOf[wire.HistoryStatus](m.browser, "GET /v1/cluster/history", "").Journal.Bytes)
	// The history removes whole files, and the series admin always has a few records.
	if got < share*85/100 || got > share+4096 {
		m.t.Errorf("the history has %d bytes, want nearly %d", got, share)
	}
}

func TestCostlyNumbersOfHistorySharesWithQuotas(t *testing.T) {
	for _, c := range []struct {
		name, target string
		sixteenths   int
	}{
		{"main", "k%d", 8}, {"busy", "k%d?ttl=1h", 3},
		{"main in a quota", "q/%d", 3}, {"busy in a quota", "q/%d?ttl=1h", 1},
	} {
		virtual.Subtest(t, c.name, func(t *testing.T) {
			m := startDefaultMember(t)
			m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/","max_keys":10000}`, 200, "")
			m.expectHistoryShare(c.sixteenths, 4096, func(i int, value []byte) {
				m.expect("PUT /v1/keys/"+fmt.Sprintf(c.target, i), "", string(value), 201, "")
			})
		})
	}
}

func TestCostlyNumberOfHistoryShareOfAdmin(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		m.expectHistoryShare(1, 127, func(_ int, value []byte) {
			m.expect("PUT /v1/cluster/quotas", "", fmt.Sprintf(`{"prefix":"%x/","max_keys":1}`, value), 200, "")
		})
	})
}

// The keys are large enough that the disk use depends mainly on the factor, not on the 256 MiB.
func TestCostlyNumberOfDiskFactor(t *testing.T) {
	const keys = 320
	dir := t.TempDir()
	node := must(concord.Open(t.Context(), dir))(t)
	t.Cleanup(func() { _ = node.Close() })
	must(node, node.Ready(t.Context()))(t)
	addrs, _ := start(t, node, node, server.Config{})
	calls := pb.NewKVClient(dial(t, addrs[0].String(), insecure.NewCredentials()))
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 1<<20)
	var memory, used int64
	for i := range 5 * keys {
		must(random.Read(value))(t)
		r := must(calls.Put(t.Context(), &pb.PutRequest{Key: fmt.Append(nil, i%keys), Value: value}))(t)
		memory = max(memory, node.Status().MemoryBytes)
		must(calls.Compact(t.Context(), &pb.CompactionRequest{Revision: r.Header.Revision}))(t)
		used = max(used, directoryBytes(dir))
	}
	t.Logf("at most %d MiB on disk and %d MiB in memory", used>>20, memory>>20)
	// The lower bound omits the old revisions, whose size depends on the speed of the disk.
	if least, most := int64(2*keys+256)<<20, 3*memory+256<<20; used <= least || used > most {
		t.Errorf("want %d to %d MiB on disk", least>>20, most>>20)
	}
}

// directoryBytes ignores errors, because a running member removes files.
func directoryBytes(dir string) (total int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			total += info.Size()
		}
		return nil
	})
	return total
}

func TestCostlyNumberOfMemoryPerKey(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const keys, keyBytes, valueBytes = 1_000_000, 16, 16
		m := startWithoutHistory(t)
		before := m.node.Status().MemoryBytes
		for batch := range keys / 10_000 {
			m.fill(fmt.Sprintf("%011d", batch), 1, 10_000, letters(valueBytes))
		}
		time.Sleep(15 * time.Minute) // for the compaction
		if overhead := (m.node.Status().MemoryBytes-before)/keys - keyBytes - valueBytes; overhead < 80 || overhead > 120 {
			t.Errorf("a key needs %d further bytes, want about 100", overhead)
		}
	})
}

func TestCostlyNumberOfStorageQuotaPerKey(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const fitting, keyBytes = 1000, 4
		node := startWithoutHistory(t).node
		addrs, _ := start(t, node, node, server.Config{Etcd: server.EtcdConfig{Quota: fitting*(256+keyBytes) + 1}})
		keys := pb.NewKVClient(dial(t, addrs[0].String(), insecure.NewCredentials()))
		for i := 1; i <= fitting+1; i++ {
			_, err := keys.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "%04d", i)})
			if (err == nil) != (i <= fitting) {
				t.Fatalf("key %d: got %v, want room for %d keys", i, err, fitting)
			}
		}
	})
}
