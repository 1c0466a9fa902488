package doctor

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestRefusalNamesItsMembers(t *testing.T) {
	refused := kv.NewFinding("refusals", "token:web", "refused", "renew")
	denied := kv.NewFinding("refusals", "token:web", "denied", "grant")
	denied.Cause = "PERMISSION_DENIED"
	crash := kv.NewFinding("crash", "n1", "crashed", "")
	ended := refused
	ended.Ended = now()
	w := witnesses{}
	w.add("n1", []kv.Finding{ended, ended, crash})
	w.add("n4", []kv.Finding{denied})
	w.add("n2", []kv.Finding{refused})
	w.add("n3", []kv.Finding{refused})
	for want, f := range map[string]kv.Finding{
		"seen at n2, n3": refused, "seen at n1": ended, "seen at n4": denied, "": crash,
	} {
		w.explain(&f)
		if f.Evidence != want {
			t.Errorf("got %q, want %q", f.Evidence, want)
		}
	}
}
