package gateway

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"testing/iotest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/internal/text/strictjson"
)

// TestJSONElementLimit checks the memory that the gateway uses for JSON with many elements.
func TestJSONElementLimit(t *testing.T) {
	for name, body := range map[string]string{
		"operations": `{"success":[{}` + strings.Repeat(",{}", 2<<20) + `]}`,
		"numbers":    `{"filters":[0` + strings.Repeat(",0", 4<<20) + `]}`,
	} {
		before := allocatedBytes()
		err := newDecoder(t, oneMessage, strings.NewReader(body)).Decode(new(pb.TxnRequest))
		if err == nil || !strings.Contains(err.Error(), strictjson.ErrTooManyElements.Error()) {
			t.Errorf("%s: %v", name, err)
		}
		if cost := allocatedBytes() - before; cost > 8*uint64(len(body)) {
			t.Errorf("%s: decoding %d bytes used %d bytes of memory", name, len(body), cost)
		}
	}
	op := `{"request_put":{"key":"aw==","value":"dg==","lease":"1","prev_kv":true,"ignore_value":false,"ignore_lease":false}}`
	got := new(pb.TxnRequest)
	body := `{"success":[` + op + strings.Repeat(","+op, 999) + `]}`
	if err := newDecoder(t, oneMessage, strings.NewReader(body)).Decode(got); err != nil || len(got.Success) != 1000 {
		t.Errorf("valid transaction: error %v, %d operations, want 1000", err, len(got.Success))
	}
}

func allocatedBytes() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

func newGateway(t *testing.T) *Gateway {
	g, err := New(gate.New(nil, gate.Config{}), 64<<20, grpcwire.MaxElements(1000), limits.New(limits.Options{}), slog.Default())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close(t.Context()) })
	return g
}

func newDecoder(t *testing.T, kind bodyKind, body io.Reader) interface{ Decode(any) error } {
	m, err := newJSONMarshaler()
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v3/kv/txn", body)
	return m.NewDecoder(&messageBody{ReadCloser: r.Body, gateway: newGateway(t), request: r, kind: kind, cancel: func(error) {}})
}

func TestMessagesOfAStream(t *testing.T) {
	const messages = 2000
	var text strings.Builder
	for id := range messages {
		padding := id % 3
		if id%500 == 7 {
			padding = 70_000
		}
		fmt.Fprintf(&text, `%s{"ID":%d%s}`, strings.Repeat("\n", id%4), id, strings.Repeat(" ", padding))
	}
	for _, split := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader} {
		d, r := newDecoder(t, manyMessages, split(strings.NewReader(text.String()))), new(pb.LeaseKeepAliveRequest)
		for id := range int64(messages) {
			if err := d.Decode(r); err != nil || r.ID != id {
				t.Fatalf("message %d: %v, %v", id, r, err)
			}
		}
		if err := d.Decode(r); !errors.Is(err, io.EOF) {
			t.Errorf("after the last message: %v", err)
		}
	}
}

func TestRefusedBodyCostsOnlyItsSize(t *testing.T) {
	const size = 8<<20 + 1000 // a buffer that doubles has just grown
	refused := errors.New("refused")
	body := io.MultiReader(strings.NewReader(`{"value":"`+strings.Repeat("A", size)), iotest.ErrReader(refused))
	d := newDecoder(t, oneMessage, body)
	before := allocatedBytes()
	err := d.Decode(new(pb.PutRequest))
	if cost := allocatedBytes() - before; !errors.Is(err, refused) || cost > size*3/2 {
		t.Errorf("%d bytes used %d bytes of memory, with the error %v", size, cost, err)
	}
}

// Like etcd, the gateway accepts an empty body, and ignores what follows the message.
func TestSingleMessageIsTheFirstOfAStream(t *testing.T) {
	for _, body := range []string{
		"", " \n", `{"ID":1}`, ` {"ID":1} {"ID":2}`, `{"ID":1}x`, `{"ID":1`, `{"ID":1,"ID":2}`, `{"ID":1,"a":1,"a":2}`, "null", "x", `{"ID":01}`,
	} {
		var one, first pb.LeaseRevokeRequest
		got := newDecoder(t, oneMessage, strings.NewReader(body)).Decode(&one)
		want := newDecoder(t, manyMessages, strings.NewReader(body)).Decode(&first)
		if fmt.Sprint(got) != fmt.Sprint(want) || one.ID != first.ID {
			t.Errorf("%q: got %d, %v, want %d, %v", body, one.ID, got, first.ID, want)
		}
	}
}

func TestStreamRefusesAMessageThatNoMethodAccepts(t *testing.T) {
	for size, wantRefusal := range map[int]bool{3 << 20: false, 30 << 20: true} {
		body := strings.NewReader(`{"create_request":{"key":"` + strings.Repeat("A", size) + `"}}`)
		err := newDecoder(t, fullDuplex, body).Decode(new(pb.WatchRequest))
		if read := body.Size() - int64(body.Len()); (err != nil) != wantRefusal || read > 4<<20 {
			t.Errorf("read %d of %d bytes, with the error %v", read, size, err)
		}
	}
}

// A recursive scanner needs megabytes of stack for such a body, on each core at once.
func TestNestedBodyNeedsLittleStack(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection shrinks stacks
	body := `{"a":` + strings.Repeat("[", 9990) + strings.Repeat("]", 9990) + "}"
	for _, kind := range []bodyKind{oneMessage, manyMessages} {
		d := newDecoder(t, kind, strings.NewReader(body))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := d.Decode(new(pb.TxnRequest))
		runtime.ReadMemStats(&after)
		if err == nil || after.StackInuse > before.StackInuse+512<<10 {
			t.Errorf("the stacks have grown from %d to %d bytes, with the error %v", before.StackInuse, after.StackInuse, err)
		}
	}
}

// The scanners of JSON keep a state for each level, which no limit of the server counts.
func TestNestedBodyIsRefusedEarly(t *testing.T) {
	const decodes = 20
	nested := `{"a":` + strings.Repeat("[", 9990) + strings.Repeat("]", 9990) + "}"
	valid := `{"ID":1,"a":"\"` + strings.Repeat("[", 999) + `\\","b":` + strings.Repeat("[", 127) + strings.Repeat("]", 127) + "}"
	var cost uint64
	for range decodes {
		d, r := newDecoder(t, fullDuplex, strings.NewReader(valid+valid+nested)), new(pb.LeaseKeepAliveRequest)
		if err := errors.Join(d.Decode(r), d.Decode(r)); err != nil || r.ID != 1 {
			t.Fatalf("the earlier messages: %v, %v", r, err)
		}
		before := allocatedBytes()
		if err := d.Decode(r); err == nil || errors.Is(err, io.EOF) {
			t.Fatalf("got %v, want a refusal", err)
		}
		cost += (allocatedBytes() - before) / decodes
	}
	if cost > 4*uint64(len(nested)) {
		t.Errorf("refusing %d bytes used %d bytes of memory", len(nested), cost)
	}
}
