package text_test

import (
	"testing"

	"github.com/concord-kv/concord/internal/text/deepjson"
)

func TestPanicOfIsolatedDecoderReachesTheCaller(t *testing.T) {
	defer func() {
		if value := recover(); value != "broken" {
			t.Errorf("got the panic %v, want that of the decoder", value)
		}
	}()
	deepjson.Isolate(func() { panic("broken") })
}
