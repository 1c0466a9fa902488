package filter

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cost"
)

func TestMatch(t *testing.T) {
	const web = `{"role":"web","weight":3,"tags":["a","b"],"owner":null,"limits":{"cpu":0.5},"id":9007199254740993,"version":"v2","big":18446744073709551615,"ports":[{"n":80},{"n":443}]}`
	for _, test := range []struct {
		filter, value string
		want          bool
	}{
		{`role == "web" && weight > 0`, web, true},
		{`role == "web" and not (weight > 3)`, web, true},
		{`role != "web" || weight >= 4`, web, false},
		{`role in ["api", "web"]`, web, true},
		{`"b" in tags && tags contains "a" && "c" not in tags`, web, true},
		{`limits.cpu <= 0.5 && limits["cpu"] < 1`, web, true},
		{`tags[0] == "a" && tags[-1] == "b" && tags[2] == nil`, web, true},
		{`any(ports, .n == 443) && all(ports, #.n > 0) && none(ports, .n == 1) && count(ports, .n > 80) == 1`, web, true},
		{`any(ports, any([80, 443], # == 80))`, web, true},
		{`len(tags) == 2 && len(role) == 3 && upper(role) == "WEB" && lower("WEB") == role`, web, true},
		{`role matches "^w.b$" && role startsWith "w" && role endsWith "b" && role contains "e"`, web, true},
		{`weight * 2 - 1 == 5 && weight % 2 == 1 && weight / 2 == 1.5 && -weight < 0`, web, true},
		{`(weight > 2 ? "many" : "few") == "many"`, web, true},
		{`key == "svc/a" && version == 4 && create_revision == 3 && mod_revision > 8`, web, true},
		{`lease == "000000000000007b"`, web, true},
		{`value.version == "v2" && value.role == role`, web, true},
		{`raw contains "\"weight\":3"`, web, true},

		// Numbers above 2^53.
		{`id == 9007199254740993 && id != 9007199254740992 && id > 9007199254740992`, web, true},
		{`id == 9007199254740992.0`, web, false},
		{`big > 9223372036854775807 && big > id && big != 18446744073709551614.0`, web, true},
		{`n == 100 && n > 99.5`, `{"n":1e2}`, true},

		// Missing fields and null.
		{`owner == nil && owner == null && none_such == null`, web, true},
		{`"owner" in value && "none_such" not in value`, web, true},
		{`none_such > 0 || none_such < 0 || none_such == ""`, web, false},
		{`none_such != "ok"`, web, true},
		{`(none_such ?? 7) == 7 && none_such.a.b == nil`, web, true},
		{`weight > "1"`, web, false},
		{`role == "x" || none_such > 1 || weight == 3`, web, true},

		// A file of a Windows program.
		{`a == 1 && value.a == 1`, "\uFEFF{\"a\":1}\r\n", true},

		// The last of two equal names counts.
		{`a == 2`, `{"a":1,"a":2}`, true},
		{`Role == "web"`, web, false},

		// Values that are not JSON objects.
		{`value == 8080 && raw == "8080" && int(raw) > 80`, "8080", true},
		{`value == "plain text"`, "plain text", true},
		{`value == "x"`, `"x"`, true},
		{`value contains 2 && len(value) == 3`, `[1, 2, 3]`, true},
		{`value == [1, 2] && value != [1]`, `[1,2]`, true},
		{`value == "{} x"`, `{} x`, true},
		{`value == nil`, "null", true},
		{`key startsWith "svc/"`, "\xff\x00", true},
	} {
		f, err := Compile(test.filter)
		if err != nil {
			t.Errorf("compile %s: %v", test.filter, err)
			continue
		}
		k := kv.KeyValue{Key: []byte("svc/a"), Value: []byte(test.value), Version: 4, CreateRevision: 3, ModRevision: 9, Lease: 123}
		if got, err := f.Match(&k); got != test.want || err != nil {
			t.Errorf("%s with %s: %v, %v; want %v", test.filter, test.value, got, err, test.want)
		}
	}
}

func TestMatchWithoutObject(t *testing.T) {
	f, err := Compile(`status != "ok"`)
	if err != nil {
		t.Fatal(err)
	}
	for _, value := range []string{"", "text", "7", `["status"]`, `{"status":`, `{"status":1} x`} {
		if match, err := f.Match(&kv.KeyValue{Value: []byte(value)}); match || !errors.Is(err, ErrNoFields) {
			t.Errorf("value %q: %v, %v; want false, %v", value, match, err, ErrNoFields)
		}
	}
}

func listOf(element string, n int) string {
	return "[" + strings.Repeat(element+",", n-1) + element + "]"
}

// costOfFilter is enough to compile a filter, and to evaluate it twice.
var costOfFilter = cost.Limit{Time: time.Second, Bytes: 1 << 30}

// Long texts are searched in parts.
func TestSearchInLongText(t *testing.T) {
	f := compile(t, `raw contains "näh" && !(raw contains "nähe") && raw matches "^ *\\bnäh( +|x{400})$" && !(raw matches "h$|x{400}")`)
	for at := 1015; at < 1035; at++ {
		if match, err := f.Match(&kv.KeyValue{Value: []byte(strings.Repeat(" ", at) + "näh" + strings.Repeat(" ", 1100))}); !match {
			t.Errorf("position %d: got no match and the error %v", at, err)
		}
	}
}

func TestBudget(t *testing.T) {
	list := `{"a":` + listOf("1", 5000) + `,"s":"` + strings.Repeat("x", 400_000) + `","n":[` + strings.Repeat("1", 100_000) + `]}`
	for _, condition := range []string{
		`any(a, # == 2)`, `s contains "y"`, `s matches "x*y"`, `upper(s) == "y"`, `a == a`, `int(s) == 1`,
		`s startsWith s && false`, `value[s] == 1`, `s in value`, `n[0] == 1`, `len(s) == 1`, `1e308 % 1e-300 > 1`,
	} {
		synctest.Test(t, func(t *testing.T) { // the limit also applies while the time of day stands still
			defer costOfFilter.Start(t)()
			f := compile(t, "any(a, any(a, "+condition+"))")
			if match, err := f.Match(&kv.KeyValue{Value: []byte(list)}); match || !errors.Is(err, ErrTooExpensive) {
				t.Errorf("%s: %v, %v; want false, %v", condition, match, err, ErrTooExpensive)
			}
		})
	}
	large := fmt.Appendf(nil, `{"a":"%s"}`, strings.Repeat("x", maxJSON))
	for _, expression := range []string{`a != nil`, `value != nil`} {
		f, _ := Compile(expression)
		if match, err := f.Match(&kv.KeyValue{Value: large}); match || !errors.Is(err, ErrTooExpensive) {
			t.Errorf("%s with a large value: %v, %v; want false, %v", expression, match, err, ErrTooExpensive)
		}
	}
}

func TestDeepValues(t *testing.T) {
	deep := strings.Repeat("[", 129) + strings.Repeat("]", 129)
	object := `{"a":{"d":` + deep + `,"n":1},"b":{"d":` + deep + `,"n":2},"c":1}`
	for _, c := range []struct {
		expression, value string
		want              error
	}{
		{`a != b`, object, ErrTooExpensive},
		{`value != nil`, object, ErrTooExpensive},
		{`c == 1`, object, nil},
		{`value startsWith "["`, deep[:200], nil}, // text, not JSON
	} {
		match, err := compile(t, c.expression).Match(&kv.KeyValue{Value: []byte(c.value)})
		if match != (c.want == nil) || !errors.Is(err, c.want) {
			t.Errorf("%s: got %t and %v, want the error %v", c.expression, match, err, c.want)
		}
	}
}

func TestErrors(t *testing.T) {
	for expression, want := range map[string]string{
		``:                            `it is empty`,
		`lease != 0`:                  `cannot be compared with a number`,
		`role = "web"`:                `write == to compare: unexpected = at position 6, before "= \"web\""`,
		`weight => 3`:                 `write >= to compare`,
		`weight =< 3`:                 `write <= to compare`,
		`role = "a=>b"`:               `write == to compare`,
		`role == “web”`:               `write texts in straight quotes (")`,
		`role == "web" &&`:            `unexpected end after`,
		`role == "web`:                `literal not terminated`,
		`(role == "web"`:              `unexpected end after`,
		`lenght(role) == 3`:           `unknown function lenght; the closest name is len at position 1`,
		`now() > 3`:                   `unknown function now; the functions are all, any, count,`,
		`"web"`:                       `a text is not a condition; compare it, for example with == at position 1`,
		`weight > 0 && 3`:             `a number is not a condition; compare it, for example with == at position 15`,
		`version == "3"`:              `a number cannot be compared with a text at position 9`,
		`role matches "("`:            `missing closing )`,
		`role matches "(a{1000}){9}"`: `at position 14`,
		`role matches "a{900}"`:       `instructions; the limit is 500`,
		`role matches key`:            `matches requires a regular expression in quotes at position 14`,
		`1..1000000 == value`:         `the operator .. is not supported in filters`,
		`let a = 1; a == 1`:           `this syntax is not supported in filters`,
		`map(tags, #) == tags`:        `unknown function map`,
		`any(tags) `:                  `expected at least`,
		`role.upper() == "WEB"`:       `methods are not supported`,
		`role + "x" == "webx"`:        `the operator + requires numbers at position 8`,
		`role matches "^\\pL{400}$"`:  `too large together`,
		"a" + strings.Repeat(`||a matches "a{400}"`, 5): `too large together`,
		`role matches "^\\pL{1,64}$"`:                   ``,
		`n < 1e400`:                                     `float`,
		`any(a, #index == 1)`:                           `#index is not supported`,
		strings.Repeat("(", 5000):                       `the limit is 4096`,
		strings.Repeat("!", 4000) + `a`:                 ``,
	} {
		_, err := Compile(expression)
		if want == "" {
			if err != nil {
				t.Errorf("%.20s: %v, want no error", expression, err)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), want) || kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("%.40s: error %v (%v), want %q", expression, err, kv.CodeOf(err), want)
		}
	}
}

func FuzzFilter(f *testing.F) {
	f.Add(`role == "web" && weight > 0`, `{"role":"web","weight":1}`)
	f.Add(`any(tags, # matches "a+") || tags[-1] in ["b"] ? raw != "x" : value.a?.b == 1.5`, `{"tags":["a"]}`)
	f.Add(`count(value, .n % 2 == 0) >= len(value) - 1`, `[{"n":1}]`)
	f.Add(nested("(", "?:a)", 20), `{"a":true}`)
	f.Add(`any(value, any(value, 1e308 % 1e-300 > 1))`, listOf("1", 1000))
	f.Add(`any(value, 1 in value)`, listOf("5e-324", 700))
	f.Add(`raw matches "(x?){100}y"`, strings.Repeat("x", 1<<20))
	f.Fuzz(func(t *testing.T, expression, value string) {
		defer costOfFilter.Start(t)()
		filter, allocated, err := compileMeasured(expression)
		if allocated > 64<<20 {
			t.Fatalf("compile %q: allocated %d bytes", expression, allocated)
		}
		if err != nil {
			if kv.CodeOf(err) != kv.InvalidArgument {
				t.Errorf("compile %q: code %v of %v, want InvalidArgument", expression, kv.CodeOf(err), err)
			}
			return
		}
		k := kv.KeyValue{Key: []byte("k"), Value: []byte(value), Version: 1}
		first, err1 := filter.Match(&k)
		second, err2 := filter.Match(&k)
		if errors.Is(errors.Join(err1, err2), errTimeLimit) && !(first && second) {
			return // only the time may differ between two evaluations
		}
		if first != second || !errors.Is(err1, err2) || first && err1 != nil {
			t.Errorf("%q with %q: %v, %v, then %v, %v", expression, value, first, err1, second, err2)
		}
	})
}
