package wire

import (
	"strings"
	"testing"
)

func TestAdviceFitsTheStorageFault(t *testing.T) {
	for text, want := range map[string]string{
		"write /b/x: no space left on device":               "enlarge it",
		"open /b/x: permission denied":                      "let the user of the members read and write it",
		"dial tcp 10.0.0.4:443: connect: permission denied": "",
	} {
		_, next := storageFault(text)
		if got, _, _ := strings.Cut(next, ";"); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
