package keys

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/kv"
)

func TestParseTxn(t *testing.T) {
	got, err := parseTxn(`# a comment
mod("k") = "17"
value('a b') != ""
c(k) > 0
ver("x\n)") < 5
lease("k") = "a1"

put k "v \"1\"" --ttl 30s
put 'a b' '' --lease a1
del k --to l
del "" --prefix --all
get --prefix p

get k
`)
	if err != nil {
		t.Fatal(err)
	}
	want := kv.Txn{
		Compare: []kv.Compare{
			{Key: []byte("k"), Target: kv.CompareMod, Relation: kv.Equal, Number: 17},
			{Key: []byte("a b"), Target: kv.CompareValue, Relation: kv.NotEqual, Value: []byte{}},
			{Key: []byte("k"), Target: kv.CompareCreate, Relation: kv.Greater},
			{Key: []byte("x\n)"), Target: kv.CompareVersion, Relation: kv.Less, Number: 5},
			{Key: []byte("k"), Target: kv.CompareLease, Relation: kv.Equal, Number: 0xa1},
		},
		Success: []kv.Op{
			{Kind: kv.OpPut, Key: []byte("k"), Value: []byte(`v "1"`), TTL: 30 * time.Second},
			{Kind: kv.OpPut, Key: []byte("a b"), Value: []byte{}, Lease: 0xa1},
			{Kind: kv.OpDelete, Key: []byte("k"), End: []byte("l")},
			{Kind: kv.OpDelete, Key: []byte{0}, End: []byte{0}},
			{Kind: kv.OpRange, Range: &kv.Range{Key: []byte("p"), End: []byte("q")}},
		},
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: []byte("k")}}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("transaction differs (-want +got):\n%s", diff)
	}
}

func TestParseTxnErrors(t *testing.T) {
	for text, want := range map[string]string{
		"":                        "is empty",
		"\n\n\n":                  "is empty",
		"mod k = 1":               `must be like mod("key") = "17"`,
		`mod("k" = 1`:             "invalid comparison",
		`mod("k) = 1`:             "invalid comparison",
		`mod("k") 1`:              "invalid comparison",
		`mod("k") =`:              "requires one value",
		`mod("k") = 1 2`:          "requires one value",
		`mod("k") = "1`:           "missing closing double quote",
		`mod("k") = x`:            "invalid number",
		`size("k") = 1`:           "must be value, version, create, mod or lease",
		"\nput k":                 "line 2: put requires KEY VALUE",
		"\nput k v w":             "quote a value with spaces",
		"\nput k 'v":              "missing closing single quote",
		"\nput k \"v":             "missing closing double quote",
		"\nput k \"a\"\"b\"":      "missing space",
		"\nput k v --ttl soon":    "ttl",
		"\nput k v --lease zz":    "hexadecimal",
		"\nget":                   "get requires one KEY",
		"\nget a --to b --prefix": "cannot be combined",
		"\nget a --limit 3":       "unknown flag",
		"\ndo k":                  "must be put, get or del",
		"\nget a\n\nget b\n\nx":   "line 6:",
		"\ndel a –prefix":         `"–prefix": it starts with the dash – (U+2013)`,
		"\ndel a -- b c":          "not 3 words",
		"\ndel a b":               "b could be a second key",
		"\ndel '' --prefix":       "an empty prefix matches all keys",
		"\nput “a” b":             "typographic quote “",
		"mod(“k”) = 0\n\nget k":   "typographic quote “",
		"c(k) = 0\n\n\nput k v":   `line 3: after a second blank line, "put k v" would run only if the comparisons are false`,
	} {
		_, err := parseTxn(text)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("transaction %q: error %v, want %q", text, err, want)
		}
	}
}

func TestParseTxnEmptyBlock(t *testing.T) {
	got, err := parseTxn("mod(\"–k\") = 0\n\n# nothing\n\nput -- –k –v\nput k “v”\n")
	want := kv.Txn{
		Compare: []kv.Compare{{Key: []byte("–k"), Target: kv.CompareMod, Relation: kv.Equal}},
		Failure: []kv.Op{{Kind: kv.OpPut, Key: []byte("–k"), Value: []byte("–v")}, {Kind: kv.OpPut, Key: []byte("k"), Value: []byte("“v”")}},
	}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("error %v; transaction differs (-want +got):\n%s", err, diff)
	}
}

func FuzzParseTxn(f *testing.F) {
	for _, seed := range []string{
		"", "mod(\"k\") = \"17\"\n\nput k v\n\nget k", "value('a)') != ''\n", "\nput \"\\xff\" 'a b' --ttl 1s --lease 7",
		"\ndel --prefix -- -k\n", "c(k)>0\n\nget a b", "lease(\"\\\"\") < \"zz\"",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		txn, err := parseTxn(text)
		if err != nil {
			if strings.TrimSpace(err.Error()) == "" {
				t.Errorf("transaction %q: empty error text", text)
			}
			return
		}
		if len(txn.Compare)+len(txn.Success)+len(txn.Failure) == 0 {
			t.Errorf("transaction %q: no operations and no error", text)
		}
		for _, c := range txn.Compare {
			if c.Target != kv.CompareValue && c.Value != nil {
				t.Errorf("comparison %+v has a value, want only a number", c)
			}
		}
		for _, op := range append(txn.Success, txn.Failure...) {
			if op.Kind == kv.OpRange && op.Range == nil || len(op.Key) == 0 && len(op.End) > 0 {
				t.Errorf("invalid operation %+v", op)
			}
		}
	})
}

func FuzzSplitWords(f *testing.F) {
	f.Add("a", "b c")
	f.Add("\"", "\n\x00\xff'")
	f.Fuzz(func(t *testing.T, a, b string) {
		got, err := splitWords(strconv.Quote(a) + " " + strconv.Quote(b))
		if err != nil || len(got) != 2 || got[0] != a || got[1] != b {
			t.Errorf("words %q, error %v; want %q", got, err, []string{a, b})
		}
		if words, err := splitWords(a); err == nil && len(words) == 0 && strings.TrimSpace(a) != "" {
			t.Errorf("splitWords(%q) returned no words", a)
		}
	})
}
