package httpapi

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/concord-kv/concord/kv"
)

func TestRefusedBodyCostsOnlyItsSize(t *testing.T) {
	const size = 8<<20 + 1000 // a buffer that doubles has just grown
	body := io.MultiReader(strings.NewReader(strings.Repeat("a", size)), iotest.ErrReader(kv.ErrNoMemory))
	r := NewRequest(t.Context(), httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", body), nil, nil)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := r.ReadBody()
	runtime.ReadMemStats(&after)
	if cost := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, kv.ErrNoMemory) || cost > size*3/2 {
		t.Errorf("%d bytes used %d bytes of memory, with the error %v", size, cost, err)
	}
}
