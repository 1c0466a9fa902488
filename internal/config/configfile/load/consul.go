package load

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/kv"
)

// exportEntry is an element of the JSON list that 'consul kv export' prints.
type exportEntry struct {
	Key   *string `json:"key"`
	Flags *uint64 `json:"flags"`
	// Value is the key's value in base64. It is null or empty for a Consul folder, which is a key
	// that ends with "/".
	Value     *string `json:"value"`
	Namespace string  `json:"namespace"`
	Partition string  `json:"partition"`
}

var errNoExport = errors.New("the input is a JSON list, but not from 'consul kv export', whose objects have the fields key, flags " +
	`and value; write one object per line, for example with: jq -c '.[]'`)

// parseExportEntry converts one entry of a Consul export to a put. It also reports whether the
// entry uses Consul's field "flags".
func parseExportEntry(data []byte) (op kv.Op, flagged bool, err error) {
	var e exportEntry
	switch err := strictjson.Unmarshal(data, &e); {
	case errors.Is(err, strictjson.ErrEncoding):
		return op, false, errors.New("the object is not in UTF-8")
	case err != nil:
		return op, false, lineError(data, err)
	case e.Flags == nil:
		// Without the field "flags", the input is not a Consul export, so its values may not be in
		// base64. Reject it. Plain text such as "true" is also valid base64, and would silently be
		// decoded to wrong bytes.
		return op, false, errNoExport
	case e.Namespace != "" && e.Namespace != "default", e.Partition != "" && e.Partition != "default":
		return op, false, errors.New("the key has a namespace or a partition; remove these fields, and load each with its own --add-prefix")
	case e.Value == nil:
		e.Value = new("")
	}
	op.Kind = kv.OpPut
	if op.Key, err = decodeField("key", e.Key, nil); err != nil {
		return op, false, err
	}
	if op.Value, err = base64.StdEncoding.DecodeString(*e.Value); err != nil {
		return op, false, fmt.Errorf("the value is not valid base64: %w", err)
	}
	err = checkOp(&op)
	if err == nil && bytes.ContainsRune(op.Key, utf8.RuneError) {
		err = errors.New("the key contains U+FFFD, which Consul prints for bytes that are not UTF-8; give the key another name")
	}
	return op, *e.Flags != 0, err
}

// skipSpace skips white space and returns the next byte, without consuming that byte.
func (s *scanner) skipSpace() (byte, error) {
	for {
		c, err := s.in.ReadByte()
		if err != nil {
			return 0, err
		}
		if c == '\n' {
			s.number++
		} else if c != ' ' && c != '\t' && c != '\r' {
			return c, s.in.UnreadByte()
		}
	}
}

// nextElement returns the next object of a JSON list, with the number of its first line. At the end
// it returns [io.EOF].
func (s *scanner) nextElement() (data []byte, number int, err error) {
	expect := func(allowed string) (c byte) {
		if err != nil {
			return 0
		}
		if c, err = s.skipSpace(); err == nil && strings.IndexByte(allowed, c) < 0 {
			err = fmt.Errorf("unexpected character %q: %w", c, errNoExport)
		} else if err == nil && c != '{' {
			_, err = s.in.Discard(1)
		}
		return c
	}
	var c byte
	if s.items == 0 {
		expect("[")
		c = expect("{]")
	} else {
		c = expect(",]")
		if c == ',' {
			c = expect("{")
		}
	}
	if err == nil && c == ']' {
		if _, err = s.skipSpace(); err == nil {
			err = errors.New("unexpected text after the end of the list")
		}
		return nil, s.number + 1, err
	}
	number = s.number + 1
	if err == nil {
		data, err = s.object()
	}
	if errors.Is(err, io.EOF) {
		err = errors.New("the JSON list does not end; the file is incomplete")
	}
	return data, number, err
}

// object reads up to the first closing brace outside of a string. The objects of an export contain
// no other objects.
func (s *scanner) object() (data []byte, _ error) {
	for quoted, escaped := false, false; len(data) < configfile.MaxBytes; {
		c, err := s.in.ReadByte()
		if err != nil {
			return nil, err
		}
		data = append(data, c)
		switch {
		case c == 0:
			return nil, errZeroByte
		case c == '\n':
			s.number++
		case escaped:
			escaped = false
		case c == '\\':
			escaped = true
		case c == '"':
			quoted = !quoted
		case c == '{' && !quoted && len(data) > 1:
			return nil, errNoExport
		case c == '}' && !quoted:
			return data, nil
		}
	}
	return nil, fmt.Errorf("the object has more than %d bytes", int64(configfile.MaxBytes))
}
