package httpapi

import (
	"bytes"
	"context"
	"errors"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const jsonSpace = " \t\r\n"

// ElementLimits limits the memory for the elements of the lists and maps in JSON requests.
type ElementLimits interface {
	// MaxElements returns how many elements a request may have.
	MaxElements() int
	// ReserveElements waits until there is memory for n elements of the request with the context.
	ReserveElements(ctx context.Context, n int) (release func(), err error)
}

// ReadJSON decodes the request body like [DecodeJSON], within the memory of the member.
func (r *Request) ReadJSON(into any) error {
	body, err := r.ReadBody()
	if err != nil {
		return err
	}
	if r.Member == nil || r.Member.Elements == nil {
		return DecodeJSON(body, into)
	}
	limits := strictjson.Limits{Depth: strictjson.MaxDepth, Elements: r.Member.Elements.MaxElements(), Reserve: r.reserveElements}
	return decodeJSON(body, into, limits)
}

func (r *Request) reserveElements(n int) (err error) {
	defer r.PauseTimeout()()
	r.releaseElements, err = r.Member.Elements.ReserveElements(r.Request.Context(), n)
	return err
}

// DecodeJSON decodes a request body with [strictjson.Unmarshal]. An empty body is equal to {}.
func DecodeJSON(body []byte, into any) error {
	return decodeJSON(body, into, strictjson.Limits{Depth: strictjson.MaxDepth})
}

func decodeJSON(body []byte, into any, limits strictjson.Limits) error {
	text, err := toUTF8(body)
	if err != nil || len(text) == 0 {
		return invalidBody(err)
	}
	return invalidBody(limits.Unmarshal(text, into))
}

// JSONText checks that body is a JSON value of any type. It returns that value in UTF-8, without
// surrounding white space. Like [DecodeJSON], it rejects duplicate field names, invalid UTF-8 and
// unpaired surrogates.
func JSONText(body []byte) ([]byte, error) {
	text, err := toUTF8(body)
	switch {
	case err != nil:
	case !deepjson.IsDeep(text) && !deepjson.Valid(text): // Check refuses a deep text more cheaply
		err = errors.New("the text is not valid JSON")
	default:
		err = strictjson.Limits{Depth: strictjson.MaxDepth}.Check(text)
	}
	return text, invalidBody(err)
}

func invalidBody(err error) error {
	if err == nil {
		return nil
	}
	invalid := kv.Errorf(kv.InvalidArgument, "invalid request body: %v", err)
	return diagnosis.WithPublicCause(invalid, "their body is not valid JSON, or has an unknown field or a wrong type", "")
}

// toUTF8 removes surrounding white space and a byte-order mark. It converts UTF-16 with a
// byte-order mark, which Windows programs write.
func toUTF8(body []byte) (text []byte, err error) {
	text = bytes.TrimPrefix(body, []byte("\uFEFF"))
	if bytes.HasPrefix(body, []byte{0xff, 0xfe}) || bytes.HasPrefix(body, []byte{0xfe, 0xff}) {
		if _, broken := textfile.BrokenUTF16(body); broken {
			return nil, errors.New("the text is not valid UTF-16")
		}
		text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), body)
	}
	return bytes.Trim(text, jsonSpace), err
}
