package configfile

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"
)

// TestTypes reads the typed output as other programs do, and as apply does.
func TestTypes(t *testing.T) {
	readers := map[Format]func([]byte, any) error{JSON: json.Unmarshal, YAML: yaml.Unmarshal, TOML: toml.Unmarshal}
	const isText, reported = "", "text, and reported"
	for value, want := range map[string]string{
		"false": "false", "-2": "-2", "0.25": "0.25", "1.0": "1", "[]": "[]", `[80,"443","true","no","a\nb"]`: `[80,"443","true","no","a\nb"]`,
		`[{"z":1,"a":{"<<":[]}}]`: `[{"a":{"\u003c\u003c":[]},"z":1}]`, "[null]": "[null]",
		"": isText, "no": isText, "null": isText, "0644": isText, "[::1]": isText, `{"a":1}`: isText,
		"1.10": reported, "12e3": reported, "-0": reported, "100000000000000000000": reported, "80\n": reported, "[1, 2]": reported,
		`[{"a":1,"a":2}]`: reported, strings.Repeat("[", 200) + strings.Repeat("]", 200): reported,
	} {
		for format, read := range readers {
			want := want
			if format == TOML && value == "[null]" {
				want = reported
			}
			entries, untyped := WithTypes(format, []Entry{{Key: "a/b", Value: []byte(value)}})
			if (len(untyped) == 1) != (want == reported) {
				t.Errorf("%s, %q: got the untyped keys %q", format, value, untyped)
			}
			if want == isText || want == reported {
				want = strconv.Quote(value)
			}
			data, err := Encode(format, entries)
			var file map[string]map[string]any
			err = errors.Join(err, read(data, &file))
			if got, _ := json.Marshal(file["a"]["b"]); err != nil || string(got) != want {
				t.Errorf("%s, %q: got %s and %v, want %s", format, value, got, err, want)
			}
			if back, err := Parse(format, data); err != nil || text(back.Entries) != "a/b="+value {
				t.Errorf("%s, %q: apply reads %q, %v", format, value, text(back.Entries), err)
			}
		}
	}
}
