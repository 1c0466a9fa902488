package redact

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestMessageKeepsTheReason(t *testing.T) {
	for message, want := range map[string]string{
		`invalid value "5000" for --election-timeout: must be at least 1s`: "",
		"listen tcp 10.0.0.3:53: bind: permission denied":                  "",
		"tls: failed to find any PEM data":                                 "",
		"open /no/such/file: input/output error":                           "open …: input/output error",
		`invalid value "open \"sesame\" now" for --env`:                    "invalid value … for --env",
		`invalid value "cut off`:                                           "invalid value …",
		"open correct horse battery: no such file":                         "open …: no such file",
		"parse https://ann:sesame@host: invalid port":                      "parse …: invalid port",
	} {
		if want == "" {
			want = message
		}
		if got := Message(errors.New(message), "correct horse", "jwt,key=correct horse battery\n", "10.0.0.3:53", "off"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMessageOmitsGeneratedSecrets(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	for range 1000 {
		data := make([]byte, 16)
		_, _ = source.Read(data)
		for _, secret := range []string{hex.EncodeToString(data), base64.RawStdEncoding.EncodeToString(data)} {
			if got := Message(fmt.Errorf("%s, '%[1]s' (%[1]s) key=%[1]s: %[1]q", secret)); strings.Contains(got, secret[:6]) {
				t.Fatalf("got %q", got)
			}
		}
	}
}
