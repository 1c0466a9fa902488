package auth

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/concord-kv/concord/kv"
)

var restoreKeys, restoreNames = []string{"a", "a\x00", "b", "c", "d"}, []string{"x", "y"}

func changeRandomly(r *rand.Rand, t *Tables, count int) *Tables {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	ops := []Op{AddUser, AddRole, GrantRole, GrantPermission}
	ops = append(slices.Repeat(ops, 5), DeleteUser, SetPassword, RevokeRole, DeleteRole, RevokePermission, RevokePermission)
	for range count {
		p := kv.Permission{Access: kv.Access(r.IntN(3)), Key: []byte(pick(restoreKeys...)), End: []byte(pick("", "\x00", "c"))}
		c := Change{Op: ops[r.IntN(len(ops))], Name: pick(restoreNames...), Role: pick(restoreNames...), Hash: fmt.Sprint(r.Int()), Permission: p}
		next, err := t.With(&c)
		if id := (kv.TokenID{byte(1 + r.IntN(3))}); r.IntN(10) == 0 {
			if next, err = t.RevokeAccessToken(id); err != nil {
				next, err = t.CreateAccessToken(&kv.AccessToken{ID: id, Roles: []string{c.Role}})
			}
		}
		if err == nil {
			t = next
		}
	}
	return t
}

// facts returns everything that the tables grant.
func facts(t *Tables) map[string]bool {
	all, holders := map[string]bool{}, slices.Clone(t.users)
	for _, a := range t.accessTokens.list {
		holders = append(holders, a.user)
	}
	add := func(prefix string, g *grants) {
		for _, key := range append([]string{"aa", "z"}, restoreKeys...) {
			all[prefix+" reads "+key], all[prefix+" writes "+key] = covers(g.read, []byte(key), nil), covers(g.write, []byte(key), nil)
		}
	}
	for _, u := range holders {
		all[u.name], all[u.name+" has the password "+u.hash] = true, u.hash != ""
		for _, role := range u.roles {
			add(u.name+" as "+role, t.computeGrants([]string{role}, nil))
		}
	}
	maps.DeleteFunc(all, func(_ string, holds bool) bool { return !holds })
	return all
}

func TestEndKeepsExactlyTheCommonAccess(t *testing.T) {
	reduced := 0
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		old := changeRandomly(r, New(), 40)
		later, before := changeRandomly(r, old, 20), facts(old)
		result, ended := old.End(Ending{Later: later})
		stored, _, err := Decode(NewLoginTokens().Append(result.Append(nil)), false)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		want, after := facts(old), facts(later)
		maps.DeleteFunc(want, func(fact string, _ bool) bool { return !after[fact] })
		if got := facts(stored); !maps.Equal(got, want) || !maps.Equal(before, facts(old)) {
			t.Fatalf("seed %d: got %v, want %v, and unchanged old tables", seed, got, want)
		}
		if len(want) < len(before) {
			reduced++
			if len(ended.Changes) == 0 {
				t.Errorf("seed %d: access has ended without a report", seed)
			}
		}
	}
	if reduced < 100 {
		t.Errorf("access has ended in only %d cases", reduced)
	}
}
