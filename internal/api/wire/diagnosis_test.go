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
		"list s3://b: No. (NoSuchBucket, HTTP status 404)":  "create it, or correct the destination of the backups",
		"x509: certificate signed by unknown authority":     "renew it, or give every member its CA with backup-s3-ca",
	} {
		_, next := storageFault(text)
		if got, _, _ := strings.Cut(next, ";"); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
