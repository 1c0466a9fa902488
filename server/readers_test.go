package server_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestReportsAreLimitedByBytes(t *testing.T) { virtual.Run(t, testReportsAreLimitedByBytes) }

func testReportsAreLimitedByBytes(t *testing.T) {
	c, m := startHTTP(t, 1)
	fill := func(from, to int) { // each of these keys counts as 1 KiB
		for ; from < to; from += 5000 {
			var txn kv.Txn
			for i := from; i < min(to, from+5000); i++ {
				txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "%s%%/r%d", wiring.ReadersPrefix, i)})
			}
			if _, err := c.Node(0).Txn(t.Context(), txn); err != nil {
				t.Fatal(err)
			}
		}
	}
	report := func(id, reason string, status int, want string) {
		t.Helper()
		m[0].expect("PUT /v1/readers?id="+id, "", `{"name":"web","prefixes":["app/"],"reason":"`+reason+`"}`, status, want)
	}
	fill(0, 32<<10-2)
	report("a", "", 200, "")
	report("b", "", 200, "")
	report("c", "", 409, "32 MiB")
	m[0].expect("GET /v1/readers?prefix=app/", "", "", 200, `"name":"(refused reports)"`)
	report("a", "an admitted program can still reject a change", 200, "")
	report("a", strings.Repeat("x", 2000), 409, "32 MiB")

	m[0].expect("DELETE /v1/readers?id=b", "", "", 200, "")
	time.Sleep(3 * time.Second)
	report("c", "", 200, "")
}
