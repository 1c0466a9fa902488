package deepjson

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

func nested(depth int) []byte { return []byte(strings.Repeat("[", depth) + strings.Repeat("]", depth)) }

func TestIsDeep(t *testing.T) {
	wide := []byte("[" + strings.Repeat(`{"a":"[[["},`, 1000) + "1]")
	if IsDeep(wide) || IsDeep(nested(MaxDepth)) || !IsDeep(nested(MaxDepth+1)) {
		t.Error("only more than MaxDepth open brackets must count as deep")
	}
}

func TestPanicOfDecoderReachesTheCaller(t *testing.T) {
	defer func() {
		if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "broken") || !strings.Contains(text, "deepjson_test.go") {
			t.Errorf("got the panic %q, want that of the decoder with its place", text)
		}
	}()
	run(nested(MaxDepth+1), func() { panic("broken") })
}

func TestIsDeepJWT(t *testing.T) {
	encode := base64.RawURLEncoding.EncodeToString
	flat, deep := encode(nested(MaxDepth)), encode(nested(MaxDepth+1))
	for token, want := range map[string]bool{
		"":                          false,
		flat + "." + flat + ".a":    false,
		deep + "." + flat + ".a":    true,
		flat + "." + deep + ".a":    true,
		flat + ".\n" + deep + "=.a": true,
	} {
		if got := IsDeepJWT(token); got != want {
			t.Errorf("%.20q of %d bytes: got %t, want %t", token, len(token), got, want)
		}
	}
}
