package schema_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
)

const document = `{"properties": {"port": {"type": "integer", "maximum": 65535}}, "required": ["port"], "additionalProperties": false}`

func expect(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func put(key, value string) []kv.Op {
	return []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}}
}

func TestOnlyExecutedWritesFail(t *testing.T) {
	node := concordtest.Start(t, 1, concord.Schemas(schema.Compile)).Node(0)
	repeated := kv.Txn{Success: put("app/port", "old"), ID: kv.RequestID{Seq: 1}}
	_, err := node.Txn(t.Context(), repeated)
	expect(t, err, nil)
	expect(t, node.Capabilities().Schemas.SetSchema(t.Context(), kv.Schema{Prefix: "app/", Document: document}), nil)
	never := []kv.Compare{{Key: []byte("x"), Number: 1}}
	inner := kv.Txn{Compare: never, Success: put("app/prot", "1"), Failure: put("app/port", "70000")}
	for _, c := range []struct {
		txn  kv.Txn
		want string
	}{
		{repeated, "<nil>"},
		{kv.Txn{Success: put("app/port", "80"), Failure: put("app/port", "x")}, "<nil>"},
		{kv.Txn{Success: []kv.Op{{Kind: kv.OpTxn, Txn: &inner}}}, `key "app/port": expected at most 65535 (rule maximum)`},
		{kv.Txn{Success: put("app/port", strings.Repeat("x", 2<<20))}, "(rule type)"},
		{kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: []byte("app/port")}}}, "(rule required)"},
		{kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: []byte("app/"), End: []byte("app0")}}}, "<nil>"},
	} {
		if _, err := node.Txn(t.Context(), c.txn); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

// A follower learns of a commit after the leader has responded, so it often checks with the old
// schemas.
func TestWriteThroughLaggingMember(t *testing.T) {
	cluster := concordtest.Start(t, 3, concord.Schemas(schema.Compile))
	for i := range 60 {
		prefix := fmt.Sprint(i, "/")
		expect(t, cluster.Node(i%3).Capabilities().Schemas.SetSchema(t.Context(), kv.Schema{Prefix: prefix, Document: document}), nil)
		value, want := "80", error(nil)
		if i%2 == 0 {
			value, want = "x", kv.ErrSchemaViolation
		}
		_, err := cluster.Node((i+1)%3).Put(t.Context(), prefix+"port", value)
		expect(t, err, want)
	}
}

func TestMemberWithoutValidator(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	node, err := concord.Open(ctx, dir, concord.Schemas(schema.Compile))
	expect(t, err, nil)
	for prefix, warn := range map[string]bool{"app/": false, "lax/": true} {
		expect(t, node.Capabilities().Schemas.SetSchema(ctx, kv.Schema{Prefix: prefix, Document: document, Warn: warn}), nil)
	}
	expect(t, node.Close(), nil)
	node, err = concord.Open(ctx, dir)
	expect(t, err, nil)
	defer node.Close()
	if _, err = node.Put(ctx, "app/port", "80"); kv.CodeOf(err) != kv.FailedPrecondition {
		t.Fatalf("got %v, want a refusal", err)
	}
	_, err = node.Txn(ctx, kv.Txn{Success: append(put("lax/port", "x"), put("other", "x")...)})
	expect(t, err, nil)
}

// BenchmarkWritesOutside alternates between a member without rules and one with 1,000 quotas and
// 1,000 schemas.
func BenchmarkWritesOutside(b *testing.B) {
	var nodes [2]*concord.Node
	for i := range nodes {
		node, err := concord.Open(b.Context(), b.TempDir(), concord.Schemas(schema.Compile), concord.EnableHistory())
		expect(b, err, nil)
		defer node.Close()
		nodes[i] = node
	}
	for i := range 1000 {
		prefix, caps := fmt.Sprintf("team/%04d/", 2*i), nodes[1].Capabilities()
		_, err := caps.Quotas.SetQuota(b.Context(), kv.QuotaChange{Prefix: prefix, MaxKeys: new(int64(1))})
		expect(b, errors.Join(err, caps.Schemas.SetSchema(b.Context(), kv.Schema{Prefix: prefix, Document: document})), nil)
	}
	var took [2]time.Duration
	for b.Loop() {
		for _, i := range []int{0, 1, 1, 0} {
			began := time.Now()
			var group sync.WaitGroup
			for client := range 1000 {
				txn := kv.Txn{Success: put(fmt.Sprintf("team/%04d/key", 2*client+1), strings.Repeat("x", 256))}
				group.Go(func() {
					for range 10 {
						if _, err := nodes[i].Txn(b.Context(), txn); err != nil {
							b.Error(err)
						}
					}
				})
			}
			group.Wait()
			took[i] += time.Since(began)
		}
	}
	b.ReportMetric(float64(took[0])/float64(took[1]), "throughput-ratio")
}
