package doctor

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestRefusalNamesItsMembers(t *testing.T) {
	refused := kv.NewFinding("refusals", "token:web", "refused", "renew")
	denied := kv.NewFinding("refusals", "token:web", "denied", "grant")
	crash := kv.NewFinding("crash", "n1", "crashed", "")
	ended := refused
	ended.Ended = now()
	w := witnesses{}
	w.add("n1", []kv.Finding{ended, ended, denied, crash})
	w.add("n2", []kv.Finding{refused})
	w.add("n3", []kv.Finding{refused})
	for want, f := range map[string]kv.Finding{
		"refused (seen at n2, n3)": refused, "refused (seen at n1)": ended, "denied (seen at n1)": denied, "crashed": crash,
	} {
		if got := w.describe(f); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
