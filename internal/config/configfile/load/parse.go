// Package load imports keys from JSON lines or an export of Consul into a store, in parallel
// transactions. An interrupted import can be continued, and it then writes no key twice.
package load

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/kv"
)

// maxKeyBytes is the largest value that the setting max-key-bytes of a member can have.
const maxKeyBytes = 64 << 10

// line is one JSON line of the input. 'concord get -o jsonl' prints this format.
type line struct {
	Key         *string         `json:"key"`
	KeyBase64   *string         `json:"key_base64"`
	Value       json.RawMessage `json:"value"`
	ValueBase64 *string         `json:"value_base64"`
	Lease       string          `json:"lease,omitempty"`
	TTLMillis   int64           `json:"ttl_ms,omitempty"`

	// The import ignores these fields, because the store sets them itself.
	CreateRevision int64 `json:"create_revision"`
	ModRevision    int64 `json:"mod_revision"`
	Version        int64 `json:"version"`
}

// parseLine returns the put for a line.
func parseLine(data []byte) (kv.Op, error) {
	var l line
	if err := strictjson.Unmarshal(data, &l); err != nil {
		return kv.Op{}, lineError(data, err)
	}
	if l.TTLMillis < 0 || l.TTLMillis > kv.MaxTTL.Milliseconds() {
		return kv.Op{}, errors.New("invalid ttl_ms")
	}
	op := kv.Op{Kind: kv.OpPut, TTL: time.Duration(l.TTLMillis) * time.Millisecond}
	var err error
	if op.Key, err = decodeField("key", l.Key, l.KeyBase64); err != nil {
		return op, err
	}
	var value *string
	switch {
	case string(l.Value) == "null":
		return op, errors.New("the value is null; write \"\" for an empty value")
	case len(l.Value) > 0 && l.Value[0] == '"':
		if err := json.Unmarshal(l.Value, &value); err != nil {
			return op, err
		}
	case len(l.Value) > 0: // a number, boolean, list or object
		var text bytes.Buffer
		if err := json.Compact(&text, l.Value); err != nil {
			return op, err
		}
		compact := text.String()
		value = &compact
	}
	if op.Value, err = decodeField("value", value, l.ValueBase64); err != nil {
		return op, err
	}
	if l.Lease != "" {
		id, err := strconv.ParseInt(l.Lease, 16, 64)
		if err != nil || id <= 0 {
			return op, fmt.Errorf("invalid lease ID %q", l.Lease)
		}
		op.Lease = kv.LeaseID(id)
	}
	return op, checkOp(&op)
}

func checkOp(op *kv.Op) error {
	switch {
	case len(op.Key) == 0:
		return errors.New("the key is empty")
	case len(op.Key) > maxKeyBytes:
		return fmt.Errorf("the key has %d bytes; no member accepts more than %d", len(op.Key), maxKeyBytes)
	}
	return nil
}

func decodeField(name string, text, encoded *string) ([]byte, error) {
	switch {
	case text != nil && encoded != nil:
		return nil, fmt.Errorf("the line contains both %s and %s_base64", name, name)
	case text != nil:
		return []byte(*text), nil
	case encoded == nil:
		return nil, fmt.Errorf("the field %s is missing", name)
	}
	data, err := base64.StdEncoding.DecodeString(*encoded)
	if err != nil {
		return nil, fmt.Errorf("%s_base64 is not valid base64: %w", name, err)
	}
	return data, nil
}

// lineError replaces the JSON error of an input line by a clearer message for common mistakes.
func lineError(data []byte, err error) error {
	if bytes.HasPrefix(data, []byte("[")) {
		return errors.New(`the input is a JSON list after other lines; load the output of 'consul kv export' from its own file`)
	}
	if bytes.HasPrefix(data, []byte("```")) {
		return errors.New("the line with ``` is from a Markdown document; delete it")
	}
	switch {
	case errors.Is(err, strictjson.ErrTrailing):
		return errors.New("unexpected text after the object; write one object per line")
	case errors.Is(err, strictjson.ErrEncoding):
		return errors.New("the line is not in UTF-8; write other bytes with key_base64 and value_base64")
	case errors.Is(err, strictjson.ErrIncomplete):
		return errors.New("the JSON object does not end in this line; write one object per line")
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		if cause := configfile.JSONMistake(string(data), syntax); cause != nil {
			return cause
		}
		return fmt.Errorf("the line is not a JSON object such as {\"key\":\"a\",\"value\":\"b\"}: %w", err)
	}
	return err
}

type scanner struct {
	in     *bufio.Reader
	number int // of the lines that were read completely
	utf16  bool
	export bool // the input is a JSON list
	items  int
}

func newScanner(r io.Reader) *scanner {
	in := bufio.NewReaderSize(r, 256<<10)
	start, _ := in.Peek(2)
	utf16 := slices.Contains([]string{"{\x00", "[\x00", "\xff\xfe", "\xfe\xff"}, string(start))
	fallback := encoding.Nop.NewDecoder()
	if utf16 { // the fallback decoder applies only to an input without a byte-order mark
		fallback = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewDecoder()
	}
	return &scanner{in: bufio.NewReaderSize(transform.NewReader(in, unicode.BOMOverride(fallback)), 256<<10), utf16: utf16}
}

var errZeroByte = errors.New("the line contains a zero byte; the input is not a text file")

// next returns the put for the next item of the input. At the end of the input, the error is
// [io.EOF]. Any other error is a [LineError].
func (s *scanner) next() (it item, err error) {
	if s.items == 0 {
		c, err := s.skipSpace()
		if err != nil {
			return it, atLine(s.number+1, err)
		}
		s.export = c == '['
	}
	read := s.nextLine
	if s.export {
		read = s.nextElement
	}
	data, line, err := read()
	s.items++
	it.line, it.number = line, line
	switch {
	case err != nil:
	case s.utf16 && bytes.Contains(data, []byte(string(utf8.RuneError))): // the decoder's result for an incomplete character
		err = errors.New("the line contains an incomplete UTF-16 character or U+FFFD; save the file with the encoding UTF-8")
	case s.export:
		it.number = s.items // count items instead of lines, because one line can contain several items
		it.op, it.flagged, err = parseExportEntry(data)
	default:
		it.op, err = parseLine(data)
	}
	return it, atLine(line, err)
}

func atLine(line int, err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return &LineError{Line: line, Err: err}
}

// nextLine returns the next line that is not blank, with its number. At the end it returns
// [io.EOF].
func (s *scanner) nextLine() (data []byte, number int, err error) {
	for len(data) == 0 {
		if err != nil {
			return nil, s.number, err
		}
		data, err = s.line(configfile.MaxBytes)
		data = bytes.TrimSpace(data)
	}
	return data, s.number, nil
}

// line reads the next line, and fails if its length in bytes exceeds the limit. The last line of
// the input can come together with [io.EOF]. After any other error, data is nil.
func (s *scanner) line(limit int) (data []byte, err error) {
	s.number++
	for {
		part, err := s.in.ReadSlice('\n')
		switch {
		case len(part) > limit-len(data):
			return nil, fmt.Errorf("the line has more than %d bytes", limit)
		case bytes.IndexByte(part, 0) >= 0:
			return nil, errZeroByte
		case errors.Is(err, bufio.ErrBufferFull):
			data = append(data, part...)
		case err != nil && !errors.Is(err, io.EOF):
			return nil, err
		default:
			return append(data, part...), err
		}
	}
}

// LineError is an error about a line of the input.
type LineError struct {
	Line int
	Err  error
}

// Error returns the message with the line.
func (e *LineError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap returns the cause.
func (e *LineError) Unwrap() error { return e.Err }
