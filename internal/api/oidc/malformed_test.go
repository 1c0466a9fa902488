package oidc

import (
	"encoding/base64"
	"strings"
	"testing"
)

func TestRefusalNamesTheFaultOfTheForm(t *testing.T) {
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"alg":"RS256"}`)) + "." + encode([]byte(`{"exp":"CANARY"}`)) + ".AAAA"
	for text, want := range map[string]string{
		"": "empty", "CANARY": "opaque", "a.b.c.d.CANARY": "encrypted", "Bearer " + text: "Bearer", `"` + text + `"`: "quote",
		text: "not a number",
	} {
		_, err := new(Service).verify(t.Context(), nil, text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "CANARY") {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
