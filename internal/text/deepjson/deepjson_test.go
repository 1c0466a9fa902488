package deepjson

import (
	"encoding/base64"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func nested(depth int) []byte { return []byte(strings.Repeat("[", depth) + strings.Repeat("]", depth)) }

func TestDeepTextsAreDecodedOneAtATime(t *testing.T) {
	var running atomic.Int32
	var callers sync.WaitGroup
	for range 50 {
		callers.Go(func() {
			Run(nested(MaxDepth+1), func() {
				defer running.Add(-1)
				if n := running.Add(1); n > 1 {
					t.Errorf("%d decoders run at once", n)
				}
				runtime.Gosched()
			})
		})
	}
	callers.Wait()
}

func TestOrdinaryTextsDoNotWait(t *testing.T) {
	Run(nested(MaxDepth+1), func() {
		wide := "[" + strings.Repeat(`{"a":"[[["},`, 1000) + "1]"
		if !Valid([]byte(wide)) || !Valid(nested(MaxDepth)) {
			t.Error("a valid text is refused")
		}
	})
}

func TestPanicOfDecoderReachesTheCaller(t *testing.T) {
	defer func() {
		if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "broken") || !strings.Contains(text, "deepjson_test.go") {
			t.Errorf("got the panic %q, want that of the decoder with its place", text)
		}
	}()
	Run(nested(MaxDepth+1), func() { panic("broken") })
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
