package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"unicode/utf16"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func TestParseLine(t *testing.T) {
	for _, c := range []struct{ line, want string }{
		{`{"key":"a","value":"b"}`, `"a"="b"`},
		{`{"key":"a","value":"b\n\u00e9","create_revision":5,"mod_revision":6,"version":2}`, `"a"="b\né"`},
		{`{"key_base64":"/w==","value_base64":""}`, `"\xff"=""`},
		{`{"key":"a","value":{"x": [1, 2.50, "<"]}}`, `"a"="{\"x\":[1,2.50,\"<\"]}"`},
		{`{"key":"a","value":1e3}`, `"a"="1e3"`},
		{`{"key":"a","value":"","lease":"0000000000001b59","ttl_ms":1500}`, `"a"="" 0000000000001b59 1.5s`},
		{`{"key":"a","value":"\ufffd"}`, `"a"="�"`},
	} {
		op, err := parseLine([]byte(c.line))
		got := fmt.Sprintf("%q=%q", op.Key, op.Value)
		if op.Lease != 0 {
			got += fmt.Sprint(" ", op.Lease, " ", op.TTL)
		}
		if err != nil || got != c.want {
			t.Errorf("%s: got %s, %v; want %s", c.line, got, err, c.want)
		}
	}
}

func TestParseLineErrors(t *testing.T) {
	for line, want := range map[string]string{
		`{"key":"a"}`:                           "the field value is missing",
		`{"value":"a"}`:                         "the field key is missing",
		`{"key":"","value":""}`:                 "the key is empty",
		`{"key":"a","valeu":"b"}`:               `unknown field "valeu"`,
		`{"key":"a","value":null}`:              "the value is null",
		`{"key":"a","key_base64":"","value":1}`: "both key and key_base64",
		`{"key":"a","value_base64":"x"}`:        "not valid base64",
		`{"key":"a","value":"b"} {}`:            "one object per line",
		`{"key":"a",`:                           "one object per line",
		`{“key”:"a"}`:                           "typographic quote “",
		`key;value`:                             "not a JSON object",
		"{\"key\":\"\xe9\",\"value\":\"\"}":     "not in UTF-8",
		`{"key":"\ud800","value":""}`:           "incomplete character",
		`{"key":"a","value":"","ttl_ms":-1}`:    "invalid ttl_ms",
		`{"key":"a","value":"","lease":""}`:     "lease cannot be",
		`{"key":"a","value":"","ttl_ms":0}`:     "ttl_ms cannot be",
		`{"key":"a","value":"","lease":"x"}`:    "invalid lease ID",

		`{"key":"a","value":"","ttl_ms":18446744073710}`: "invalid ttl_ms", // 448 µs after an overflow
		`{"key":"a","value":"\\ufffd\ud800"}`:            "incomplete character",
		`{"key":"a","value":"b","Key":"c"}`:              `the name "Key" twice`,
		`[`:                                              "the input is a JSON list",
		`[{"key":"a","flags":0,"value":"YQ=="}]`:         "consul kv export",
		"```json":                                        "Markdown",
		"{\"key\":\u00a0\"a\"}":                          "invisible character U+00A0",
		`{'key':'a'}`:                                    "double quotes",
		`{"key":"a",}`:                                   "no comma before }",
	} {
		if _, err := parseLine([]byte(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}

func TestCheckRejectsDamagedInput(t *testing.T) {
	var utf16LE []byte
	for _, c := range []byte(`{"key":"a","value":"?"}`) {
		utf16LE = append(utf16LE, c, 0)
	}
	for want, input := range map[string]io.Reader{
		"line 1: the line contains an incomplete UTF-16": strings.NewReader(strings.Replace(string(utf16LE), "?\x00", "\x00\xd8", 1)),
		"line 2: the line contains a zero byte":          strings.NewReader("\n" + strings.Repeat("\x00", 1<<20)),
		"line 1: " + errStopped.Error():                  io.MultiReader(strings.NewReader(`{"key":`), iotest.ErrReader(errStopped)),
	} {
		if _, _, err := Check(t.Context(), input, ""); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if _, err := newScanner(strings.NewReader(strings.Repeat("x", 1<<20))).line(1<<20 - 1); err == nil {
		t.Error("no error for a line above the limit")
	}
}

func FuzzParseLine(f *testing.F) {
	f.Add([]byte(`{"key":"a","value":{"x":1},"lease":"1b59"}`))
	f.Add([]byte(`{"key_base64":"/w==","value_base64":""}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if op, err := parseLine(data); err == nil && len(op.Key) == 0 {
			t.Error("the key is empty")
		}
	})
}

// content returns n lines. The keys repeat after 700 lines.
func content(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "{\"key\":\"k%d\",\"value\":\"%d\"}\n", i%700, i)
	}
	return b.String()
}

func checkContent(t *testing.T, s kv.KV, n int) {
	t.Helper()
	res, err := s.Range(t.Context(), kv.Range{Key: []byte{0}, End: []byte{0}})
	if err != nil || len(res.KVs) != 700 {
		t.Fatalf("got %d keys, %v; want 700", len(res.KVs), err)
	}
	for _, k := range res.KVs {
		var i int
		if _, err := fmt.Sscanf(string(k.Key), "k%d", &i); err != nil {
			t.Fatalf("unexpected key %s", k.Key)
		}
		if want := fmt.Sprint(i + (n-1-i)/700*700); string(k.Value) != want {
			t.Errorf("%s has the value %s, want %s of the last line", k.Key, k.Value, want)
		}
	}
}

// faultyStore counts the transactions that have an effect. With err, each second transaction fails
// after its effect.
type faultyStore struct {
	*kvtest.Model
	writes, calls int
	err           error
	stopAfter     int // returns errStopped after this number of writes; 0 means never
}

var errStopped = errors.New("stopped")

func (s *faultyStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.stopAfter > 0 && s.writes >= s.stopAfter {
		return kv.TxnResult{}, errStopped
	}
	s.calls++
	res, err := s.Model.Txn(ctx, t)
	if res.Succeeded && !t.ReadOnly() {
		s.writes++
	}
	if s.err != nil && s.calls%2 == 0 {
		return kv.TxnResult{}, s.err
	}
	return res, err
}

func TestLoad(t *testing.T) {
	const lines = 5000
	text := content(lines)
	utf16LE := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		utf16LE = append(utf16LE, byte(unit), byte(unit>>8))
	}
	for name, input := range map[string]string{
		"UTF-8": text, "byte-order mark": "\uFEFF" + text, "UTF-16": string(utf16LE), "UTF-16 without a mark": string(utf16LE[2:]), "blank lines": strings.ReplaceAll(text, "\n", "\n\n"),
	} {
		store := kvtest.NewModel(kv.Limits{Ops: 101})
		n, id, err := Check(t.Context(), strings.NewReader(input), "")
		if err != nil || n != lines {
			t.Fatalf("%s: got %d lines, %v; want %d", name, n, err, lines)
		}
		sum, err := Run(t.Context(), store, strings.NewReader(input), Request{ID: id})
		if err != nil || sum != (Summary{Lines: lines, Written: lines}) {
			t.Errorf("%s: got %+v, %v", name, sum, err)
		}
		checkContent(t, store, lines)
	}
}

// After an interruption, a second import writes only the remaining lines.
func TestLoadContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // one goroutine at a time uses the counters
		const lines = 20_000
		text := content(lines)
		_, id, err := Check(t.Context(), strings.NewReader(text), "")
		if err != nil {
			t.Fatal(err)
		}
		store := &lockedStore{store: &faultyStore{Model: kvtest.NewModel(kv.Limits{}), stopAfter: 20}}
		first, err := Run(t.Context(), store, strings.NewReader(text), Request{ID: id})
		if !errors.Is(err, errStopped) || first.Written == 0 {
			t.Fatalf("got %+v, %v; want an interruption", first, err)
		}
		store.store.stopAfter = 0
		second, err := Run(t.Context(), store, strings.NewReader(text), Request{ID: id})
		if err != nil || second.Continued != first.Written || second.Written+second.Continued != lines {
			t.Errorf("first %+v, then %+v, %v", first, second, err)
		}
		checkContent(t, store.store, lines)
	})
}

// A transaction whose outcome is unknown has no second effect.
func TestLoadRepeatsTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 5000
		store := &lockedStore{store: &faultyStore{Model: kvtest.NewModel(kv.Limits{}), err: kv.ErrTimeout}}
		sum, err := Run(t.Context(), store, strings.NewReader(content(lines)), Request{ID: "x"})
		if err != nil && !errors.Is(err, kv.ErrTimeout) || sum.Written != lines {
			t.Errorf("got %+v, %v", sum, err)
		}
		revisions, _ := store.Range(t.Context(), kv.Range{Key: []byte("x")})
		if int(revisions.Revision) != 1+store.store.writes {
			t.Errorf("%d revisions, want %d", revisions.Revision, 1+store.store.writes)
		}
	})
}

func TestLoadReportsLines(t *testing.T) {
	text := content(3) + "{\"key\":\"" + strings.Repeat("x", 2000) + "\",\"value\":\"\"}\n"
	_, err := Run(t.Context(), kvtest.NewModel(kv.Limits{}), strings.NewReader(text), Request{})
	if line := (*LineError)(nil); !errors.As(err, &line) || line.Line != 4 {
		t.Errorf("got %v, want an error about line 4", err)
	}
	_, _, err = Check(t.Context(), strings.NewReader("\n{\"key\":1}\n"), "")
	if line := (*LineError)(nil); !errors.As(err, &line) || line.Line != 2 {
		t.Errorf("got %v, want an error about line 2", err)
	}
	sum, err := Run(t.Context(), kvtest.NewModel(kv.Limits{}), strings.NewReader(`{"key":"_concord/x","value":""}`), Request{})
	if err != nil || sum.Reserved != 1 || sum.Written != 0 {
		t.Errorf("a reserved key: got %+v, %v", sum, err)
	}
}

// lockedStore serializes the calls of a faultyStore.
type lockedStore struct {
	kv.KV
	mu    sync.Mutex
	store *faultyStore
}

func (s *lockedStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.store.Txn(ctx, t)
}

func (s *lockedStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return s.store.Range(ctx, r)
}

// failingCleanup rejects the deletion of the progress, so that an import counts as interrupted.
type failingCleanup struct{ kv.KV }

func (s failingCleanup) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if t.Success[0].Kind == kv.OpDelete {
		return kv.TxnResult{}, errStopped
	}
	return s.KV.Txn(ctx, t)
}

func TestSkippedLineIsWrittenWithoutItsLease(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	if _, err := kv.Put(t.Context(), store, "k0", "old"); err != nil {
		t.Fatal(err)
	}
	input := strings.Replace(content(700), "}", `,"lease":"1b59"}`, 1)
	r := Request{ID: "id", Skip: func(_ context.Context, op *kv.Op) bool { return op.Lease != 0 }}
	if _, err := Run(t.Context(), failingCleanup{store}, strings.NewReader(input), r); !errors.Is(err, errStopped) {
		t.Fatalf("got %v, want %v", err, errStopped)
	}
	r.IgnoreLeases = true
	if _, err := Run(t.Context(), store, strings.NewReader(input), r); err != nil {
		t.Fatal(err)
	}
	checkContent(t, store, 700)
}
