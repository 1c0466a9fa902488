package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const jsonSpace = " \t\r\n"

// ReadJSON reads the request body and passes it to [DecodeJSON].
func (r *Request) ReadJSON(into any) error {
	body, err := r.ReadBody()
	if err != nil {
		return err
	}
	return DecodeJSON(body, into)
}

// DecodeJSON decodes a request body with [strictjson.Unmarshal]. An empty body is equal to {}.
func DecodeJSON(body []byte, into any) error {
	text, err := toUTF8(body)
	if err != nil || len(text) == 0 {
		return invalidBody(err)
	}
	return invalidBody(strictjson.Unmarshal(text, into))
}

// JSONText checks that body is a JSON value of any type. It returns that value in UTF-8, without surrounding white space. Like
// [DecodeJSON], it rejects duplicate field names, invalid UTF-8 and unpaired surrogates.
func JSONText(body []byte) ([]byte, error) {
	text, err := toUTF8(body)
	switch {
	case err != nil:
	case !json.Valid(text):
		err = errors.New("the text is not valid JSON")
	default:
		err = strictjson.Check(text)
	}
	return text, invalidBody(err)
}

func invalidBody(err error) error {
	if err == nil {
		return nil
	}
	return kv.Errorf(kv.InvalidArgument, "invalid request body: %v", err)
}

// toUTF8 removes surrounding white space and a byte-order mark. It converts UTF-16 with a byte-order
// mark, which Windows programs write.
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
