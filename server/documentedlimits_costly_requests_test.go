//go:build netns

package server_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestCostlyNumberOfRememberedClients(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		// The other clients write to the node, because HTTP admits only 8,000 at a time.
		writeAs := func(number int) {
			txn := kv.Txn{ID: kv.RequestID{Seq: 1}, Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("other")}}}
			copy(txn.ID.Client[:], fmt.Sprint(number))
			m.must(m.node.Txn(t.Context(), txn))
		}
		m.expect("PUT /v1/keys/k", requestID(1), "", 201, "")
		time.Sleep(6 * time.Minute)
		for number := 2; number <= 100_000; number++ {
			writeAs(number)
		}
		m.expect("PUT /v1/keys/k", requestID(1), "", 409, "REQUEST_TOO_OLD")
		writeAs(100_001)
		time.Sleep(6 * time.Minute) // a new client replaces only an inactive one
		m.expect("PUT /v1/keys/k", requestID(1), "", 200, "")
	})
}

// The queue starts with 10 keys of 500 bytes, and each write of a worker adds another such key.
func TestCostlyNumbersOfQueueQuotas(t *testing.T) {
	const keyBytes, job = 500, "q/jobs/00001"
	for _, c := range []struct {
		name, quota, suffix string
		wantKeys            int
	}{
		{"keys", `"max_keys":20`, "", 3*20 + 1000},
		{"bytes", `"max_bytes":10000`, "", (3*10_000 + 1<<20) / keyBytes},
		{"keys of a larger queue", `"max_keys":1`, "", 3*10 + 1000},
		{"bytes of a larger queue", `"max_bytes":1`, "", (3*5000 + 1<<20) / keyBytes},
		{"keys for error messages", `"max_keys":20`, "/reason", 2 * 20},
		{"bytes for error messages", `"max_bytes":10000`, "/reason", 2 * 10_000 / keyBytes},
	} {
		virtual.Subtest(t, c.name, func(t *testing.T) {
			m := startDefaultMember(t)
			m.fill("q/jobs/", 1, 10, letters(keyBytes-len(job)))
			m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/",`+c.quota+"}", 200, "")
			worker := must(client.New(client.Config{Endpoints: []string{m.base}}))(t)
			defer worker.Close()
			// The member recognizes a worker because it compares a claim and rewrites the job.
			work := func(number int) error {
				key := fmt.Append(nil, "q/dead/", number, c.suffix)
				_, err := worker.Txn(t.Context(), kv.Txn{
					Compare: []kv.Compare{{Key: []byte("q/claims/00001")}},
					Success: []kv.Op{
						{Kind: kv.OpPut, Key: []byte(job), IgnoreValue: true},
						{Kind: kv.OpPut, Key: key, Value: make([]byte, keyBytes-len(key))},
					},
				})
				return err
			}
			for number := 11; number <= c.wantKeys; number++ {
				m.must(nil, work(number))
			}
			if err := work(c.wantKeys + 1); !errors.Is(err, kv.ErrQuotaExceeded) {
				t.Errorf("key %d: got %v, want an exceeded quota", c.wantKeys+1, err)
			}
		})
	}
}

func TestCostlyNumberOfIdleWorkerBytes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const key = "q/waiting/1"
		m := startDefaultMember(t)
		m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/","max_bytes":1}`, 200, "")
		m.grant(1, "")
		m.expect("PUT /v1/keys/"+key+"?lease=1", "", letters(128<<10-len(key)), 201, "")
		m.expect("PUT /v1/keys/"+key+"?lease=1", "", letters(128<<10-len(key)+1), 409, "QUOTA_EXCEEDED")
	})
}

func TestCostlyNumberOfHistoryBytesPerRevision(t *testing.T) {
	for sizeKiB, want := range map[int]int{1020: 0, 1028: 1} {
		virtual.Subtest(t, fmt.Sprint(sizeKiB), func(t *testing.T) {
			m := startDefaultMember(t)
			m.expect("PUT /v1/cluster/history", "", `{"max_bytes":2097152}`, 200, "")
			m.expect("PUT /v1/keys/large", "", incompressible(0, sizeKiB<<10), 201, "")
			time.Sleep(5 * time.Second)
			m.expect("GET /v1/history", "", "", 200, `"large"`)
			m.expectCount("GET /v1/history", "too_large", want)
		})
	}
}
