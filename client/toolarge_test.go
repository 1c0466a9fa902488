package client_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// The API layer rejects requests above its own limits, and gRPC rejects larger messages
// without reading them. In both cases the error contains the size and the limit.
func TestRequestTooLarge(t *testing.T) {
	t.Parallel()
	limits := kv.Limits{RequestBytes: 1 << 20, Ops: 2}
	addr, _ := serve(t, kvtest.NewModel(limits), server.Config{Limits: limits})
	c := open(t, client.Config{Endpoints: []string{addr}})
	put := func(key string, size int) kv.Op {
		return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: make([]byte, size)}
	}
	for _, x := range []struct {
		name  string
		ops   []kv.Op
		want  error
		parts []string // of the message
	}{
		{"put", []kv.Op{put("a", 1<<20)}, kv.ErrRequestTooLarge, []string{"request of 10486", "limit is 1048576"}},
		{"transaction", []kv.Op{put("a", 1<<19), put("b", 1<<19)}, kv.ErrRequestTooLarge, []string{"request of 10486", "limit is 1048576"}},
		{"gRPC message", []kv.Op{put("a", 3<<20)}, kv.ErrRequestTooLarge, []string{"request of 31457", "at most 1572864"}},
		{"operations", []kv.Op{put("a", 1), put("b", 1), put("c", 1)}, kv.ErrTooManyOps, []string{"3 comparisons or operations", "max-txn-ops"}},
	} {
		t.Run(x.name, func(t *testing.T) {
			_, err := c.Txn(t.Context(), kv.Txn{Success: x.ops})
			if !errors.Is(err, x.want) {
				t.Fatalf("error %v, want %v", err, x.want)
			}
			if code := kv.CodeOf(err); code != kv.InvalidArgument {
				t.Errorf("code %v, want %v", code, kv.InvalidArgument)
			}
			for _, part := range x.parts {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("error %q does not contain %q", err, part)
				}
			}
		})
	}
}
