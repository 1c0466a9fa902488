package gateway

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
)

func newStream(t *testing.T, body io.Reader) *messageBody {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, keepAlivePath, body)
	return &messageBody{ReadCloser: r.Body, gateway: newGateway(t), request: r, kind: fullDuplex, cancel: func(error) {}}
}

// A crowd of such messages must not allocate far more than the limits count for it.
func TestMemoryOfALongMessageOfAStream(t *testing.T) {
	const size = 250 << 10
	stream := newStream(t, strings.NewReader(`{"key":"`+strings.Repeat("A", size)+`"}`))
	before := allocatedBytes()
	if text, err := stream.next(); err != nil || len(text) < size {
		t.Fatalf("%d bytes, %v", len(text), err)
	}
	if cost := allocatedBytes() - before; cost > size*5/2 {
		t.Errorf("reading %d bytes has allocated %d bytes", size, cost)
	}
}

func TestStreamReportsASyntaxErrorAtOnce(t *testing.T) {
	for _, text := range []string{`{"ID":1 {`, "{\"ID\n", `}`, `hello`} {
		_, err := newStream(t, io.MultiReader(strings.NewReader(text), iotest.ErrReader(errors.New("the stream waits")))).next()
		if _, ok := errors.AsType[*json.SyntaxError](err); !ok {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// The padding moves the end of the first message across the size at which its reader changes.
func FuzzMessagesOfAStream(f *testing.F) {
	for _, text := range []string{`{"a":"}"}{"b":[]} {`, `{} {"a":1,}`, " ", `{"a":"\"`, `[{}]{}`} {
		for _, padding := range []uint16{0, shortBody - 9, shortBody - 2, shortBody - 1, shortBody, 3 * shortBody} {
			f.Add(text, padding)
		}
	}
	f.Fuzz(func(t *testing.T, text string, padding uint16) {
		text = strings.Repeat(" ", int(padding)) + text
		stream, model := newStream(t, strings.NewReader(text)), json.NewDecoder(strings.NewReader(text))
		for {
			var want json.RawMessage
			wantErr := model.Decode(&want)
			got, err := stream.next()
			isScalar := wantErr == nil && want[0] != '{' && want[0] != '[' // protojson rejects it
			if isScalar || errors.Is(err, errNesting) {
				return
			}
			if (err == nil) != (wantErr == nil) || (err == io.EOF) != (wantErr == io.EOF) || !bytes.Equal(got, want) {
				t.Fatalf("got %q, %v; want %q, %v", got, err, want, wantErr)
			}
			if err != nil {
				return
			}
		}
	})
}
