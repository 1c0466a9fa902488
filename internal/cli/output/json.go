package output

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// JSONKeyValue is the JSON format of a key. A key or value that is not valid UTF-8 is in the
// field with the suffix Base64 instead.
type JSONKeyValue struct {
	Key            *string `json:"key,omitempty"`
	KeyBase64      string  `json:"key_base64,omitempty"`
	Value          *string `json:"value,omitempty"`
	ValueBase64    string  `json:"value_base64,omitempty"`
	CreateRevision int64   `json:"create_revision,omitempty"`
	ModRevision    int64   `json:"mod_revision,omitempty"`
	Version        int64   `json:"version,omitempty"`
	Lease          string  `json:"lease,omitempty"`
	// TTLMillis is the remaining time of the key's own TTL. Leases do not affect it.
	TTLMillis int64 `json:"ttl_ms,omitempty"`
}

// ToJSONKeyValue converts k, which was read at the time now. It omits the value unless values is
// true.
func ToJSONKeyValue(k *kv.KeyValue, now kv.Time, values bool) JSONKeyValue {
	out := JSONKeyValue{
		CreateRevision: int64(k.CreateRevision), ModRevision: int64(k.ModRevision), Version: k.Version,
	}
	out.Key, out.KeyBase64 = JSONText(k.Key)
	if values {
		out.Value, out.ValueBase64 = JSONText(k.Value)
	}
	if k.Lease != 0 {
		out.Lease = k.Lease.String()
	}
	if k.Expires != 0 && now != 0 {
		out.TTLMillis = max(1, int64(k.Expires-now))
	}
	return out
}

// JSONText returns b as text if it is valid UTF-8, and otherwise in base64.
func JSONText(b []byte) (text *string, encoded string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, ""
	}
	return nil, base64.StdEncoding.EncodeToString(b)
}

// PrintJSON writes v as indented JSON.
func PrintJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// PrintJSONLine writes v as JSON in one line.
func PrintJSONLine(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// PrintJSONLines writes each item as JSON in one line.
func PrintJSONLines[T any](w io.Writer, items []T) error {
	for _, item := range items {
		if err := PrintJSONLine(w, item); err != nil {
			return err
		}
	}
	return nil
}
