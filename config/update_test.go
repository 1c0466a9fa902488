package config_test

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// A key that is updated all the time expires on time, at the leader and at a follower.
func TestUpdateKeepsExpiry(t *testing.T) {
	const ttl, work = 2 * time.Second, 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		for i := range 3 {
			ctx, s := t.Context(), c.Node(i)
			created, err := s.Put(ctx, "busy", "1", kv.WithTTL(ttl))
			if err != nil {
				t.Fatal(err)
			}
			want := created.Time.Add(ttl)
			for start, expired := time.Now(), false; !expired; {
				if k, _ := s.Get(ctx, "busy", kv.Strong); k.Expires != 0 && k.Expires != want {
					t.Fatalf("the expiry has moved by %v", k.Expires.Sub(want))
				}
				if lived := time.Since(start); lived > ttl+time.Second {
					t.Fatalf("a key with a TTL of %v still exists after %v", ttl, lived)
				}
				_, err := config.Update(ctx, s, "busy", func(n *int) error {
					time.Sleep(work)
					expired = *n == 0
					*n++
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// A list is written as a whole, so a change must not delete the fields that the type lacks.
func TestA10UpdateKeepsFieldsInLists(t *testing.T) {
	type server struct {
		Host  string            `json:"host"`
		Port  int               `json:"port,omitempty"`
		Tags  []struct{ A int } `json:"tags,omitempty"`
		Extra json.RawMessage   `json:"extra,omitempty"`
		Any   any               `json:"any,omitempty"`
	}
	type pool struct {
		Name    string   `json:"name"`
		Servers []server `json:"servers"`
	}
	add := func(p *pool) { p.Servers = append(p.Servers, server{Host: "b"}) }
	for name, c := range map[string]struct {
		servers string
		change  func(*pool)
		lost    string // empty if the update must succeed
	}{
		"unknown field":      {`[{"host":"a","password":"sesame"}]`, add, "password"},
		"unknown zero field": {`[{"host":"a","drained":false}]`, add, "drained"},
		"nested field":       {`[{"host":"a","tags":[{"A":1,"B":2}]}]`, add, "B"},
		"changed element":    {`[{"host":"a","x":1}]`, func(p *pool) { p.Servers[0].Host = "c" }, "x"},
		"another field":      {`[{"host":"a","x":1}]`, func(p *pool) { p.Name = "new" }, ""},
		"emptied list":       {`[{"host":"a","x":1}]`, func(p *pool) { p.Servers = nil }, ""},
		"known fields":       {`[{"HOST":"a","port":0,"extra":{"x":[1]},"any":{"y":[{"z":null}]}}]`, add, ""},
	} {
		ctx, s := t.Context(), kvtest.NewModel(kv.Limits{})
		stored := `{"owner":"ops","servers":` + c.servers + `}`
		if _, err := kv.Put(ctx, s, "pool", stored); err != nil {
			t.Fatal(err)
		}
		_, err := config.Update(ctx, s, "pool", func(p *pool) error {
			c.change(p)
			return nil
		})
		k, _ := kv.Get(ctx, s, "pool", kv.Strong)
		isUnchanged := string(k.Value) == stored
		if c.lost == "" && (err != nil || isUnchanged) {
			t.Errorf("%s: got the error %v and the value %s, want a change", name, err, k.Value)
		}
		if c.lost != "" && (!strings.Contains(fmt.Sprint(err), strconv.Quote(c.lost)) || !isUnchanged) {
			t.Errorf("%s: got the error %v and the value %s, want a refusal that names %s", name, err, k.Value, c.lost)
		}
	}
}
