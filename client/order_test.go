package client

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
)

// ordersOf returns the orders in which many clients try their endpoints, each as the first letters
// of the endpoints or the last characters of their addresses. The first one resolves to ips.
func ordersOf(t *testing.T, cfg Config, ips ...string) string {
	t.Helper()
	seen := map[string]bool{}
	for range 120 { // misses one of six orders with a probability of 2e-9
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if len(ips) > 0 {
			err = c.current.Load().name.assign(ips)
		}
		order := ""
		for _, e := range c.endpoints() {
			if ip := e.ip.Load(); ip != nil {
				order += (*ip)[len(*ip)-1:]
			} else {
				order += e.address[:1]
			}
		}
		seen[order] = true
		if err != nil || c.current.Load() != c.endpoints()[0] || c.Close() != nil {
			t.Fatalf("the client does not start at its first endpoint, or has failed: %v", err)
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(seen)), " ")
}

func TestOrderOfEndpoints(t *testing.T) {
	listed := []string{"a.invalid:1", "b.invalid:1", "c.invalid:1"}
	for order, want := range map[EndpointOrder]string{
		"": "abc", ListedOrder: "abc", FixedOrder: "abc", PreferFirstOrder: "abc acb", RandomOrder: "abc acb bac bca cab cba",
	} {
		if got := ordersOf(t, Config{Endpoints: listed, EndpointOrder: order}); got != want {
			t.Errorf("order %q: got %s, want %s", order, got, want)
		}
	}
	for order, want := range map[EndpointOrder]string{"": "123 213", FixedOrder: "132"} {
		if got := ordersOf(t, Config{Endpoints: listed[:1], EndpointOrder: order}, "127.0.0.1", "::3", "127.0.0.2"); got != want {
			t.Errorf("addresses of a name with order %q: got %s, want %s", order, got, want)
		}
	}
	if _, err := New(Config{Endpoints: listed, EndpointOrder: "nearest"}); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("unknown order: got %v, want an invalid argument", err)
	}
}

func TestOrderOfProfile(t *testing.T) {
	saved := profile.Profile{
		Path: filepath.Join(t.TempDir(), "prod.json"), ClusterID: "1", Endpoints: []string{"a.invalid:1", "b.invalid:1"}, EndpointOrder: "random",
	}
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	cfg, err := LoadProfile(saved.Path)
	if err != nil {
		t.Fatal(err)
	}
	if got := ordersOf(t, cfg); got != "ab ba" {
		t.Errorf("the endpoints of the profile: got %s, want both orders", got)
	}
	cfg.Endpoints = []string{"c.invalid:1", "d.invalid:1"}
	if got := ordersOf(t, cfg); got != "cd" {
		t.Errorf("the endpoints of the caller: got %s, want cd", got)
	}
}
