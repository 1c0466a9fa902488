package config_test

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// bindKeys binds keys of the form NAME=VALUE, separated by semicolons.
func bindKeys[T any](t *testing.T, keys string, defaults T) (value T, err error) {
	t.Helper()
	s := kvtest.NewModel(kv.Limits{})
	for pair := range strings.SplitSeq(keys, ";") {
		name, text, _ := strings.Cut(pair, "=")
		putValue(t, s, "app/"+name, text)
	}
	b, err := config.Bind(t.Context(), s, "app/", defaults)
	if err != nil {
		return value, err
	}
	defer b.Close()
	return b.Get(), nil
}

func expectKeys[T any](t *testing.T, keys string, defaults, want T) {
	t.Helper()
	if got, err := bindKeys(t, keys, defaults); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%q as %T: got %+v, %v; want %+v", keys, want, got, err, want)
	}
}

// expectDecoded is like expectKeys, but starts no binding. The compiler copies the code of a
// binding for each type, which takes 20 seconds for the 200 types of [TestBindAllKinds].
func expectDecoded[T any](t *testing.T, key, text string, defaults, want T) {
	t.Helper()
	if got, err := config.DecodeFields("", defaults, viewOf(key, text)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s=%q as %T: got %+v, %v; want %+v", key, text, want, got, err, want)
	}
}

func expectUndecodable[T any](t *testing.T, key, text string) {
	t.Helper()
	if got, err := config.DecodeFields("", *new(T), viewOf(key, text)); err == nil || kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("%s=%q as %T: got %+v, %v; want an invalid argument", key, text, got, got, err)
	}
}

func viewOf(key, text string) *config.View {
	return &config.View{Keys: map[string]kv.KeyValue{key: {Key: []byte(key), Value: []byte(text)}}}
}

func expectInvalid[T any](t *testing.T, keys string) {
	t.Helper()
	if got, err := bindKeys(t, keys, *new(T)); err == nil || kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("%q as %T: got %+v, %v; want an invalid argument", keys, got, got, err)
	}
}

type field[T any] struct{ V T }

// Embedded is exported, so that a pointer to it can be set.
type Embedded[T any] struct{ V T }

// typeCase checks one Go type in all positions.
type typeCase struct {
	kind  reflect.Kind
	check func(*testing.T)
}

// accepts returns the case for a type that reads the text as want, and rejects the other texts.
func accepts[T any](text string, want T, rejected ...string) typeCase {
	return typeCase{reflect.TypeFor[T]().Kind(), func(t *testing.T) {
		expectKeys(t, "v="+text, field[T]{}, field[T]{want})
		expectDecoded(t, "v", text, field[*T]{}, field[*T]{&want})
		expectDecoded(t, "v/v", text, field[field[T]]{}, field[field[T]]{field[T]{want}})
		expectDecoded(t, "v/v", text, field[*field[T]]{}, field[*field[T]]{&field[T]{want}})
		expectDecoded(t, "v/a", text, field[map[string]T]{}, field[map[string]T]{map[string]T{"a": want}})
		expectDecoded(t, "v/7/v", text, field[map[int]*field[T]]{}, field[map[int]*field[T]]{map[int]*field[T]{7: {want}}})
		expectDecoded(t, "v", text, struct{ *Embedded[T] }{}, struct{ *Embedded[T] }{&Embedded[T]{want}})
		for _, text := range rejected {
			expectInvalid[field[T]](t, "v="+text)
			if text == "" { // null
				expectDecoded(t, "v", "", field[*T]{&want}, field[*T]{})
			} else {
				expectUndecodable[field[*T]](t, "v", text)
			}
			expectUndecodable[field[*field[T]]](t, "v/v", text)
			expectUndecodable[field[map[string]T]](t, "v/a", text)
		}
	}}
}

// rejects returns the case for a type that cannot receive any value.
func rejects[T any]() typeCase {
	return typeCase{reflect.TypeFor[T]().Kind(), func(t *testing.T) { expectInvalid[field[T]](t, "v=1") }}
}

// TestBindAllKinds checks that each kind of Go type receives a value unchanged, or causes an error.
func TestBindAllKinds(t *testing.T) {
	covered := map[reflect.Kind]bool{reflect.UnsafePointer: true}
	for i, c := range []typeCase{
		accepts("true", true, "maybe", ""),
		accepts("8_080", 8080, "1.5", "1e3", ""), accepts("010", 10), accepts("-0x1f\n", -31),
		accepts[int8]("-128", math.MinInt8, "-129", "128"),
		accepts[int16]("32767", math.MaxInt16, "32768"),
		accepts[int32]("-2147483648", math.MinInt32, "2147483648"),
		accepts[int64]("9223372036854775807", math.MaxInt64, "9223372036854775808"),
		accepts[uint]("0o644", 0o644, "-1"),
		accepts[uint8]("+255", math.MaxUint8, "256"),
		accepts[uint16]("65535", math.MaxUint16, "65536"),
		accepts[uint32]("4294967295", math.MaxUint32, "4294967296"),
		accepts[uint64]("18446744073709551615", math.MaxUint64, "18446744073709551616"),
		accepts[uintptr]("1", 1, "-1"),
		accepts[float32]("3.4028235e38", math.MaxFloat32, "3.5e38", "1e-46"),
		accepts("5e-324", math.SmallestNonzeroFloat64, "1e309", "1e-400", "0x1p-2000"), accepts("0.0e-400", 0.0),
		accepts[complex64]("1+2i", 1+2i, "1e39"), accepts("2i", 2i, "x"),
		accepts(" a\xff\n", " a\xff\n"), accepts("8080", "8080"),
		accepts[fs.FileMode]("0644", 0o644, "644", "0648", ""), accepts[fs.FileMode]("420", 0o644), accepts[fs.FileMode]("0o755", 0o755),
		accepts("1m30s", 90*time.Second, "soon"),
		accepts("10.0.0.1", netip.MustParseAddr("10.0.0.1"), "host"),
		accepts("2026-01-02T03:04:05Z", time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), "today"),
		accepts("\xff\x00", []byte("\xff\x00")),
		accepts(`["a"]`, []string{"a"}, "a", "[\"\xff\"]", `["\ud800"]`),
		accepts("[0.5]", []float32{0.5}, "[1e-46]"),
		accepts("[1,2]", [2]int{1, 2}, "[1,2,3]"),
		accepts(`{"v":[1]}`, field[[1]int]{[1]int{1}}, `{"V":[1,2]}`),
		accepts(`{"a":1}`, map[string]any{"a": 1.0}, `{"a":[9007199254740993]}`),
		accepts[any]("text", "text"), accepts[any]("9007199254740992", float64(1<<53)), accepts[any]("9007199254740993", "9007199254740993"),
		accepts[any]("1.10", "1.10"),
		accepts("9007199254740993", json.Number("9007199254740993")),
		accepts("1", new(1), "x"),
		rejects[chan int](), rejects[func()](), rejects[fmt.Stringer](),
	} {
		covered[c.kind] = true
		t.Run(fmt.Sprint(i, c.kind), c.check)
	}
	for kind := reflect.Bool; kind <= reflect.UnsafePointer; kind++ {
		if !covered[kind] {
			t.Errorf("no case for the kind %v", kind)
		}
	}
}

func TestBindNull(t *testing.T) {
	expectKeys(t, "v=", field[[]string]{[]string{"a"}}, field[[]string]{})
	expectKeys(t, "v=", field[map[string]int]{map[string]int{"a": 1}}, field[map[string]int]{})
	expectKeys(t, "v=", field[*database]{&database{}}, field[*database]{})
	expectKeys(t, "v=", field[*string]{new("a")}, field[*string]{})
	expectKeys(t, "v=", field[database]{database{Port: 1}}, field[database]{database{Port: 1}})
	expectKeys(t, "v=", field[string]{"a"}, field[string]{})
	expectInvalid[field[*database]](t, "v=;v/port=1")
}

func TestBindKeysBelowAName(t *testing.T) {
	type labels = field[map[string]string]
	defaults := labels{map[string]string{"a": "1", "b": "1"}}
	expectKeys(t, "v/b=2;v/example.com/c=3;v2/d=4", defaults, labels{map[string]string{"a": "1", "b": "2", "example.com/c": "3"}})
	if len(defaults.V) != 2 || defaults.V["b"] != "1" {
		t.Errorf("the defaults have changed to %v", defaults.V)
	}
	expectKeys(t, "v/a/b=x;v/c=1;v/c/d=true", field[any]{}, field[any]{map[string]any{"a": map[string]any{"b": "x"}, "c": 1.0, "c/d": true}})

	type pools = field[map[string]*database]
	shared := &database{"localhost", 1}
	expectKeys(t, "v/a/port=2;v/b/host=x", pools{map[string]*database{"a": shared}},
		pools{map[string]*database{"a": {"localhost", 2}, "b": {"x", 0}}})
	if shared.Port != 1 {
		t.Errorf("the default has changed to %v", shared)
	}
	expectKeys(t, "v/unknown=1", field[*database]{}, field[*database]{})
	expectKeys(t, "v=1;v/other=2", field[int]{}, field[int]{1})
	expectKeys(t, `v="quoted"`, field[*string]{}, field[*string]{new("quoted")})
	expectKeys(t, "v=null", field[*int]{new(1)}, field[*int]{})

	type List struct {
		*List
		Next *List
		//lint:ignore SA5008 package json reads this tag as the name "-", so Bind must do the same
		Dash int `json:"-,"`
	}
	expectKeys(t, "next/next/-=1", List{}, List{Next: &List{Next: &List{Dash: 1}}})
	expectKeys(t, "db/port=1", struct {
		database `json:"db"`
	}{}, struct {
		database `json:"db"`
	}{database{Port: 1}})

	expectInvalid[field[[]string]](t, "v/0=a")
	expectInvalid[field[map[int]int]](t, "v/a=1")
	expectInvalid[field[map[int]int]](t, "v/1=1;v/01=2")
	expectInvalid[struct{ *database }](t, "port=1")
}

// TestBindRetainsDefaults checks the types whose decoders write into existing memory.
func TestBindRetainsDefaults(t *testing.T) {
	type cycle struct{ Self *cycle }
	type values struct {
		Number  big.Int
		Pointer *big.Int
		Array   [1]*int
		Any     any
		Cycle   *cycle
	}
	c := &cycle{}
	c.Self = c
	defaults := values{*big.NewInt(1), big.NewInt(1), [1]*int{new(1)}, new(1), c}
	describe := func(v values) string { return fmt.Sprint(&v.Number, v.Pointer, *v.Array[0], *v.Any.(*int)) }
	got, err := bindKeys(t, "number=2;pointer=2;array=[2];any=2;cycle={}", defaults)
	if err != nil || describe(got) != "2 2 2 2" || describe(defaults) != "1 1 1 1" {
		t.Errorf("got %s, %v; the defaults are %s", describe(got), err, describe(defaults))
	}
}

// Update must not write a list again after it has changed an element during the decoding.
func TestUpdateChangesNoOtherValue(t *testing.T) {
	for _, stored := range []string{`{"v":[9007199254740993]}`, `{"v":["\ud800"]}`} {
		s := modelWith(t, "key", stored)
		_, err := config.Update(t.Context(), s, "key", func(f *field[[]any]) error { f.V = append(f.V, 1); return nil })
		if k, _ := kv.Get(t.Context(), s, "key", kv.Strong); err == nil || string(k.Value) != stored {
			t.Errorf("%s: the update wrote %s (%v)", stored, k.Value, err)
		}
	}
	s := modelWith(t, "key", `{"id":9007199254740993}`)
	_, err := config.Update(t.Context(), s, "key", func(m *map[string]any) error { (*m)["n"] = 1; return nil })
	if k, _ := kv.Get(t.Context(), s, "key", kv.Strong); err != nil || string(k.Value) != `{"id":9007199254740993,"n":1}` {
		t.Errorf("the update of another member wrote %s (%v)", k.Value, err)
	}
	if _, err := config.BindJSON(t.Context(), s, "key", map[string]any{}); err == nil {
		t.Error("BindJSON has rounded an integer without an error")
	}
}
