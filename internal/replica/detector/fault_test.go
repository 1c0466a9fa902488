package detector

import "testing"

// A newer program can report a fault that this one does not know.
func TestFaultTexts(t *testing.T) {
	t.Parallel()
	for fault, want := range map[Fault]string{NoFault: "", FaultFull: "has a full disk", 200: "reports fault 200"} {
		if got := fault.String(); got != want {
			t.Errorf("fault %d: got %q, want %q", fault, got, want)
		}
	}
}
