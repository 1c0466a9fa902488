package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// refusals returns the prefixes of the refused reports that affect a prefix.
func (f *teamCluster) refusals(prefix string) (prefixes []string) {
	all, err := f.admin.Readers(f.t.Context(), prefix)
	f.must(all, err)
	for _, r := range all {
		if strings.HasPrefix(r.ID, wiring.RefusalID) {
			prefixes = append(prefixes, r.Prefixes...)
		}
	}
	return prefixes
}

func TestRefusedReportsAreListed(t *testing.T) { virtual.Run(t, testRefusedReportsAreListed) }

func testRefusedReportsAreListed(t *testing.T) {
	f := newTeamCluster(t)
	team := f.clientWith(1, f.secret)
	report := func(id, prefix string) error {
		large := kv.ConfigReader{ID: id, Name: "web", Prefixes: []string{prefix}, Reason: strings.Repeat("x", 16<<10)}
		return team.ReportReader(t.Context(), large)
	}
	for i := range 70 {
		if err := report(fmt.Sprint(i), fmt.Sprintf("in/%02d/", i)); kv.CodeOf(err) != kv.InvalidArgument {
			t.Fatalf("a large report: got %v, want a refusal", err)
		}
		if got := f.refusals("in/other/"); i == 0 && len(got) > 0 {
			t.Errorf("a refusal affects another prefix: %q", got)
		}
	}
	got := f.refusals("")
	if len(got) != 65 || !slices.Contains(got, "in/00/") || !slices.Contains(got, "in/") {
		t.Errorf("got the refusals %q, want 64 exact ones and one for in/", got)
	}
	if got := f.refusals("out/"); len(got) > 0 {
		t.Errorf("a refusal affects keys that its caller may not read: %q", got)
	}
	time.Sleep(25 * time.Second)
	if got := f.refusals(""); len(got) > 0 {
		t.Errorf("the refusals %q have not expired", got)
	}
}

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
