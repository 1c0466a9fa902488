package load

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// scanAll returns the puts of an input, or its first error.
func scanAll(input string) (puts string) {
	for s := newScanner(strings.NewReader(input)); ; {
		it, err := s.next()
		if errors.Is(err, io.EOF) {
			return puts
		} else if err != nil {
			return err.Error()
		}
		puts += fmt.Sprintf("%q=%q;", it.op.Key, it.op.Value)
	}
}

func TestConsulExport(t *testing.T) {
	const entry = "{\n\"key\": \"a\",\n\"flags\": 0,\n\"value\": \"/wA=\"\n}"
	for input, want := range map[string]string{
		"\n[\n" + entry + ",\n" + entry + "\n]\n":                                  `"a"="\xff\x00";"a"="\xff\x00";`,
		`[{"key":"}{\"\\\u00e9/","flags":18446744073709551615,"value":null}]`:      `"}{\"\\é/"="";`,
		`[{"key":"a","flags":0,"value":"","namespace":"default","partition":""} ]`: `"a"="";`,
		`[{"key":"a","flags":0,"value":"","namespace":"team"}]`:                    "line 1: the key has a namespace",
		"[\n" + entry + ",\n" + `{"key":"b","flags":0,"value":"x"}]`:               "line 7: the value is not valid base64",
		`[{"key":"a","value":"true"}]`:                                             "line 1: the input is a JSON list, but not from",
		`[{"key":"\ud800","flags":0}]`:                                             `line 1: \ud800 is an incomplete character`,
		`[{"key":"lat\ufffdn","flags":0}]`:                                         "line 1: the key contains U+FFFD",
		"[\n" + entry:                                                              "line 6: the JSON list does not end",
		"[\n" + entry[:20]:                                                         "line 2: the JSON list does not end",
		"[" + entry + entry + "]":                                                  "line 5: unexpected character '{'",
		"[" + entry + "]\n[]":                                                      "line 6: unexpected text after the end",
	} {
		windows := strings.ReplaceAll(input, "\n", "\r\n")
		for _, saved := range []string{input, "\uFEFF" + windows, "\xff\xfe" + strings.Join(strings.Split(windows, ""), "\x00") + "\x00"} {
			if got := scanAll(saved); got != want && (!strings.HasPrefix(want, "line") || !strings.HasPrefix(got, want)) {
				t.Errorf("%q: got %s, want %s", saved, got, want)
			}
		}
	}
}

func FuzzScanner(f *testing.F) {
	f.Add(`[{"key":"a","flags":1,"value":"YQ=="}, {"key":"}\"","flags":0}]`)
	f.Fuzz(func(t *testing.T, input string) {
		if strings.HasPrefix(scanAll(input), `""=`) {
			t.Error("the key is empty")
		}
	})
}

// A continued import has the same result as a new one, also if a key has several lines.
func TestLoadRepairsKeys(t *testing.T) {
	const lines = 20_000
	store := &lockedStore{store: &faultyStore{Model: kvtest.NewModel(kv.Limits{})}}
	model := store.store.Model
	for i := range 700 { // an interruption before the import has deleted its progress
		if _, err := kv.Put(t.Context(), model, fmt.Sprint("k", i), fmt.Sprint(i+(lines-1-i)/700*700)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range lanes {
		if _, err := kv.Put(t.Context(), model, fmt.Sprintf("%sload/x/%02d", kv.ReservedPrefix, i), fmt.Sprint(lines)); err != nil {
			t.Fatal(err)
		}
	}
	_, deleteErr := kv.DeleteRange(t.Context(), model, kv.Op{Key: []byte("k1"), End: []byte("k2")})
	if _, err := kv.Put(t.Context(), model, "k5", "changed"); err != nil || deleteErr != nil {
		t.Fatal(err, deleteErr)
	}
	sum, err := Run(t.Context(), store, strings.NewReader(content(lines)), Request{ID: "x"})
	if err != nil || sum.Written+sum.Continued != lines || sum.Written > lines/5 {
		t.Errorf("got %+v, %v; want a write of only the 112 deleted and changed keys", sum, err)
	}
	checkContent(t, model, lines)
}
