package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/requestbody"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/sys/panics"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/kv"
)

type bodyKind int

const (
	manyMessages bodyKind = iota
	oneMessage
	// fullDuplex is a stream whose decoder is the only reader of the connection. The call must end
	// when the decoder fails, because nothing would notice a disconnect after that.
	fullDuplex
)

// maxDuplexMessage limits a message of a watch or a keep-alive, for which no memory is reserved.
// The gRPC server refuses a watch request above 2 MiB.
const maxDuplexMessage = jsonGrowth * (2 << 20)

// serveMux passes r to grpc-gateway, with a body that decodes its messages within the limits.
func (g *Gateway) serveMux(w http.ResponseWriter, r *http.Request, kind bodyKind) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	limited := r.WithContext(ctx)
	limited.Body = &messageBody{ReadCloser: r.Body, gateway: g, request: limited, kind: kind, cancel: cancel}
	g.mux.ServeHTTP(w, limited)
}

// NewDecoder returns the decoder of a body from [Gateway.serveMux].
func (s jsonMarshaler) NewDecoder(r io.Reader) runtime.Decoder {
	return runtime.DecoderFunc(func(v any) error {
		body, isLimited := r.(*messageBody)
		m, isMessage := v.(proto.Message)
		if !isLimited || !isMessage {
			return errors.New("the gateway cannot decode this request")
		}
		// For a stream, this runs in a goroutine of grpc-gateway.
		err := panics.Guard(body.gateway.log, body.request.URL.Path, func() error { return body.decode(m, s.types) })
		// A stopping server ends the stream itself, with a status that lets the client retry.
		if body.kind == fullDuplex && err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, http.ErrServerClosed) {
			return body.refuse(err)
		}
		return err
	})
}

// messageBody is the body of a request with one JSON message or a stream of them.
type messageBody struct {
	io.ReadCloser
	gateway *Gateway
	request *http.Request
	kind    bodyKind
	cancel  context.CancelCauseFunc

	stream  *bufio.Reader // nil until the first message of a stream
	nesting deepjson.Nesting
}

// refusal is the status with which a limit has ended a request. On a stream, grpc-gateway would
// only log the error of the decoder.
type refusal struct{ error }

func (b *messageBody) refuse(err error) error {
	b.cancel(refusal{status.Error(codes.InvalidArgument, err.Error())})
	return err
}

func (b *messageBody) decode(m proto.Message, types extension.JSONTypes) error {
	read := b.next
	if b.kind == oneMessage {
		read = b.only
	}
	text, err := read()
	if errors.Is(err, kv.ErrOverloaded) {
		b.cancel(refusal{wire.ToStatus(err)})
	}
	if err != nil {
		return err
	}
	g, ctx := b.gateway, b.request.Context()
	elements, err := countElements(text, min(g.elements, g.limits.MaxElements()))
	if err != nil {
		return b.refuse(err)
	}
	_, keepsElements := m.(*pb.TxnRequest)
	// For a transaction, grpc-gateway would wait for the end of the body while it holds the memory.
	if keepsElements && b.kind != oneMessage {
		if _, err := io.Copy(io.Discard, b); err != nil {
			return err
		}
	}
	release, err := g.limits.ReserveElements(ctx, elements)
	if err != nil {
		return err
	}
	if keepsElements {
		context.AfterFunc(ctx, release)
	} else {
		defer release()
	}
	options := protojson.UnmarshalOptions{DiscardUnknown: true, RecursionLimit: strictjson.MaxDepth}
	extended := types.New(m)
	if extended == nil {
		return options.Unmarshal(text, m)
	}
	if err := options.Unmarshal(text, extended); err != nil {
		return err
	}
	return extension.Convert(extended, m)
}

// only returns the message of a body whose size and caller [Gateway.ServeHTTP] has limited. It
// reads the whole body, because net/http notices a disconnect only after its end.
func (b *messageBody) only() (json.RawMessage, error) {
	return readMessage(b, b.request.ContentLength)
}

// readMessage reads r to its end, and returns the first message.
func readMessage(r io.Reader, announced int64) (json.RawMessage, error) {
	body, err := requestbody.Read(r, announced)
	if err != nil {
		return nil, err
	}
	// As in etcd, the body can be empty or continue after the message, and the errors are those of
	// encoding/json.
	switch text, err := strictjson.NewReader(body).Raw(); {
	case err == nil, errors.Is(err, io.EOF):
		return text, err
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, io.ErrUnexpectedEOF
	case deepjson.IsDeep(body):
		return nil, errNesting
	default:
		return nil, cmp.Or(json.Unmarshal(body, &struct{}{}), err)
	}
}

// next returns the text of the next message of a stream.
//
// A json.Decoder reports a syntax error at once, even if the brackets never close. It reads only
// the start of a long message, for which it would allocate up to five times the size.
func (b *messageBody) next() (text json.RawMessage, err error) {
	if counted, ok := b.ReadCloser.(interface{ MessageComplete() }); ok {
		counted.MessageComplete() // the previous message has been passed on
	}
	if b.stream == nil {
		b.stream = bufio.NewReader(b)
	}
	message := &messageReader{body: b}
	start := &io.LimitedReader{R: message, N: shortBody}
	d := json.NewDecoder(start)
	err = d.Decode(&text)
	isIncomplete := err == io.EOF || err == io.ErrUnexpectedEOF
	if isIncomplete && start.N == 0 {
		return readMessage(io.MultiReader(d.Buffered(), message), -1)
	}
	return text, err
}

func (b *messageBody) maxMessage() int64 {
	if b.kind == fullDuplex {
		return min(b.gateway.limit, maxDuplexMessage)
	}
	return b.gateway.limit
}

// messageReader reads one message of a stream up to its last bracket, and enforces the limits of
// its size and depth.
type messageReader struct {
	body       *messageBody
	read       int64
	authorized bool
	ended      bool
}

func (r *messageReader) Read(p []byte) (int, error) {
	if r.ended {
		return 0, io.EOF
	}
	b := r.body
	left := b.maxMessage() - r.read
	if left <= 0 {
		return 0, b.refuse(&http.MaxBytesError{})
	}
	if r.read > anonymousBytes && !r.authorized {
		if err := b.gateway.authorize(b.request); err != nil {
			b.cancel(refusal{wire.ToStatus(err)})
			return 0, err
		}
		r.authorized = true
	}
	if _, err := b.stream.Peek(1); err != nil {
		return 0, err
	}
	arrived, _ := b.stream.Peek(int(min(int64(len(p)), left, int64(b.stream.Buffered())))) // cannot fail
	n, ended := b.nesting.Scan(arrived, maxNesting)
	if b.nesting.Depth() > maxNesting {
		return 0, errNesting
	}
	r.read, r.ended = r.read+int64(n), ended
	return b.stream.Read(p[:n])
}

// countElements returns the number of objects, lists and other items of lists in a JSON text.
// protojson can limit the depth of a message, but not this number.
func countElements(text []byte, most int) (n int, err error) {
	d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for n <= most {
		parent, _ := d.StackIndex(d.StackDepth())
		token, err := d.ReadToken()
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil {
			return 0, err
		}
		if d.StackDepth() > maxNesting {
			return 0, errNesting
		}
		if kind := token.Kind(); kind == '{' || kind == '[' || parent == '[' && kind != ']' {
			n++
		}
	}
	return 0, strictjson.ErrTooManyElements
}
