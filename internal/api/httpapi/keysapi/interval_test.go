package keysapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestInterval checks that a stream with an interval reports the last change of each key, without
// values.
func TestInterval(t *testing.T) {
	need.Long(t)
	m := start(t)
	m.run([]call{
		{"GET /v1/watch?interval=1s", "", "", 400, "add keys-only", ""},
		{"GET /v1/watch?interval=1m&keys-only", "", "", 400, "at most 10s", ""},
	})
	write := func(ops ...kv.Op) {
		if _, err := m.node.Txn(t.Context(), kv.Txn{Success: ops}); err != nil {
			t.Fatal(err)
		}
	}
	put := func(key string) kv.Op { return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte("value")} }
	for _, key := range []string{"first", "a", "b", "a"} {
		write(put(key))
	}
	write(kv.Op{Kind: kv.OpDelete, Key: []byte("b")})
	s := m.watch("?keys-only&interval=1s", "1")
	defer s.Close()
	for _, want := range []string{"put first=", "put a= delete b"} {
		if e, err := s.next(); err != nil || e.String() != want {
			t.Fatalf("got %q (%v), want %q", &e, err, want)
		}
	}
	if s.lastID != m.position("6") {
		t.Errorf("got the ID %s, want 6", s.lastID)
	}
	var long []kv.Op
	for i := range 100 {
		long = append(long, put(fmt.Sprintf("%04d", i)+strings.Repeat("k", 1020)))
	}
	write(long...)
	if e, err := s.next(); err != nil || len(e.Events) != 64 || e.Omitted != 36 {
		t.Errorf("got %d changes and %d omitted (%v), want 64 and 36", len(e.Events), e.Omitted, err)
	}
}
