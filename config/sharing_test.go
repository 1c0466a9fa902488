package config_test

import (
	"context"
	"testing"

	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// modelWith returns a store with one key.
func modelWith(t *testing.T, key, value string) *kvtest.Model {
	t.Helper()
	s := kvtest.NewModel(kv.Limits{})
	putValue(t, s, key, value)
	return s
}

func putValue(t *testing.T, s kv.KV, key, value string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), s, key, value); err != nil {
		t.Fatal(err)
	}
}

// TestUpdateFieldsInOtherCase updates fields whose names differ in upper and lower case from those
// in the store.
func TestUpdateFieldsInOtherCase(t *testing.T) {
	type pool struct {
		Hosts []string
		Size  int `json:",omitempty"`
	}
	for stored, want := range map[string]string{
		`{"hosts":["a"],"size":3,"other":1}`:     `{"hosts":["a","b"],"other":1}`,
		`{"Hosts":["x"],"hosts":["a"],"SIZE":3}`: `{"Hosts":["x"],"hosts":["a","b"]}`,
		`{"other":1}`:                            `{"Hosts":["b"],"other":1}`,
	} {
		s := modelWith(t, "pool", stored)
		if _, err := config.Update(t.Context(), s, "pool", func(p *pool) error {
			p.Hosts, p.Size = append(p.Hosts, "b"), 0
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if k, err := kv.Get(t.Context(), s, "pool", kv.Strong); string(k.Value) != want || err != nil {
			t.Errorf("%s: the update wrote %s (%v), want %s", stored, k.Value, err, want)
		}
	}
	s := modelWith(t, "pool", `{"a":1}`)
	if _, err := config.Update(t.Context(), s, "pool", func(m *map[string]int) error { (*m)["A"] = 2; return nil }); err != nil {
		t.Fatal(err)
	}
	if k, err := kv.Get(t.Context(), s, "pool", kv.Strong); string(k.Value) != `{"A":2,"a":1}` || err != nil {
		t.Errorf("the update of a map wrote %s (%v)", k.Value, err)
	}
}

// TestBindRetainsEarlierValues checks that a new state changes neither the defaults nor a value
// that Get has returned, although both contain pointers.
func TestBindRetainsEarlierValues(t *testing.T) {
	type settings struct {
		DB   *database
		List []*database
	}
	s := modelWith(t, "app/db", `{"port":2}`)
	putValue(t, s, "app/list", `[{"port":2}]`)
	defaults := settings{DB: &database{"localhost", 1}, List: []*database{{"localhost", 1}}}
	b, err := config.Bind(t.Context(), s, "app/", defaults)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	first := b.Get()
	putValue(t, s, "app/db", `{"port":3}`)
	for v := range b.Changes(t.Context()) {
		if v.DB.Port == 3 {
			break
		}
	}
	if *defaults.DB != (database{"localhost", 1}) || *defaults.List[0] != (database{"localhost", 1}) {
		t.Errorf("the defaults have changed to %+v and %+v", *defaults.DB, *defaults.List[0])
	}
	if *first.DB != (database{"localhost", 2}) || *first.List[0] != (database{"", 2}) {
		t.Errorf("the first value is %+v and %+v", *first.DB, *first.List[0])
	}
}

// singleKeyStore rejects reads of ranges, like a store whose caller may read only one key.
type singleKeyStore struct{ *kvtest.Model }

func (s singleKeyStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if len(r.End) > 0 {
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	return s.Model.Range(ctx, r)
}

// TestBindJSONReadsOneKey checks that the binding needs no permission for other keys.
func TestBindJSONReadsOneKey(t *testing.T) {
	b, err := config.BindJSON(t.Context(), singleKeyStore{modelWith(t, "app", "7")}, "app", 0)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if b.Get() != 7 {
		t.Errorf("got %d, want 7", b.Get())
	}
}
