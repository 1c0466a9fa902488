package auth

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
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

func TestRestoreKeepsTheCommonPartOfAnIssuerAndARule(t *testing.T) {
	wide := withRule(t)
	rule, issuer := *wide.Rules()[0], wide.Issuers()[0]
	issuer.Browser, issuer.AuthURL, issuer.TokenURL = true, "https://example.com/auth", "https://example.com/token"
	wide = changeTrust(t, wide, TrustChange{Op: SetIssuer, Issuer: issuer})
	rule.Claims, issuer.Scopes = []string{"ref=main", "sub=a"}, "groups"
	narrow := changeTrust(t, changeTrust(t, wide, TrustChange{Op: SetRule, Rule: rule}), TrustChange{Op: SetIssuer, Issuer: issuer})
	for _, c := range []struct {
		old, later *Tables
		lacks      string
	}{{wide, narrow, `issuer "i": has other settings`}, {narrow, wide, `rule "r": grants less`}} {
		restored, _ := c.old.End(Ending{Later: c.later})
		if rules := restored.Rules(); len(rules) != 1 || !slices.Equal(rules[0].Claims, rule.Claims) || restored.Issuers()[0].Scopes != "" {
			t.Fatalf("got the rules %v and the issuers %v, want both conditions and no scope", rules, restored.Issuers())
		}
		if lacks := restored.Lacks(c.later, 0); len(lacks) != 1 || !strings.HasPrefix(lacks[0], c.lacks) {
			t.Errorf("got %q, want %q", lacks, c.lacks)
		}
	}
}

func TestMissingAccessIsListed(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		old := changeRandomly(r, New(), 40)
		later := changeRandomly(r, old, 1+r.IntN(5))
		restored, _ := old.End(Ending{Later: later})
		if lacksAccess := len(facts(restored)) < len(facts(later)); lacksAccess && len(restored.Lacks(later, 0)) == 0 {
			t.Errorf("seed %d: access is missing without a report", seed)
		}
		if lines := later.Lacks(later, 0); len(lines) > 0 {
			t.Errorf("seed %d: equal tables lack %q", seed, lines)
		}
	}
}

func TestShiftedTokensKeepTheirTimes(t *testing.T) {
	tables, _ := New().CreateAccessToken(&kv.AccessToken{ID: kv.TokenID{1}, Created: 5000, Expires: 9000})
	if token := tables.Shifted(-4000).AccessTokens()[0]; token.Created != 1000 || token.Expires != 5000 {
		t.Errorf("got %+v, want the times 1000 and 5000", token)
	}
}

func TestWithUnseenAddsOnlyWhatNoStateHad(t *testing.T) {
	never := func(kv.TokenID) bool { return false }
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		first := changeRandomly(r, New(), 5)
		former, newest := changeRandomly(r, first, 30), changeRandomly(r, first, 10)
		merged, _ := newest.WithUnseen(former, never, first)
		stored, _, err := Decode(NewLoginTokens().Append(merged.Append(nil)), false)
		if err != nil || !maps.Equal(facts(stored), facts(merged)) {
			t.Fatalf("seed %d: the stored tables differ: %v", seed, err)
		}
		got, had, has := facts(merged), facts(first), facts(newest)
		for fact := range facts(former) {
			isCredential := !strings.Contains(fact, " ")
			if isCredential && got[fact] != (has[fact] || !had[fact]) {
				t.Fatalf("seed %d: %s exists: %t", seed, fact, got[fact])
			}
		}
	}
	first, _ := New().Bootstrap(kv.TokenID{1}, 0)
	merged, added := first.WithUnseen(withRule(t), never, first)
	if want := []string{`role "app"`, `issuer "i"`, `rule "r"`}; !slices.Equal(added, want) || len(merged.Rules()[0].Roles) != 1 {
		t.Errorf("got %q, want %q and the role of the rule", added, want)
	}
}

// A token cannot be edited, so it is narrowed by registering its SHA-256 again.
// A restore must not widen it.
func TestRestoreKeepsANarrowedTokenNarrow(t *testing.T) {
	must := func(next *Tables, err error) *Tables {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	id := kv.TokenID{7}
	wide := []kv.Permission{{Access: kv.ReadWriteAccess, Key: []byte("a"), End: []byte("z")}}
	narrow := []kv.Permission{{Access: kv.ReadAccess, Key: []byte("app/"), End: []byte("app0")}}
	old := must(must(New().Bootstrap(kv.TokenID{1}, 1)).CreateAccessToken(&kv.AccessToken{ID: id, Name: "web", Permissions: wide}))
	later := must(must(old.RevokeAccessToken(id)).CreateAccessToken(&kv.AccessToken{ID: id, Name: "web", Permissions: narrow, Expires: 1000}))
	restored, ended := old.End(Ending{Later: later})
	s := restored.TokenSubject(Credentials{Name: []byte("token:web"), Mark: id.Mark()}, nil, 1)
	if err := s.CheckKeys(kv.WriteAccess, []byte("db/password"), nil); err == nil {
		t.Errorf("the restored token may write db/password, although it lost this permission; reported changes: %q", ended.Changes)
	}
	if token, _ := restored.AccessToken(id); token.Expires == 0 {
		t.Error("the restored token never expires, although the later one does")
	}
}

func TestRestoreTakesTheEarlierDeadlineAndRemembersTheExpiry(t *testing.T) {
	const hour = 3_600_000
	expiring := func(ttl kv.Time) *Tables {
		return mustCreateToken(t, New(), kv.AccessToken{ID: tokenID(1), Expires: ttl}).WithDeadlines(0, hour)
	}
	for _, ttls := range [][2]kv.Time{{0, hour}, {hour, 0}, {5 * hour, hour}, {hour, 5 * hour}} {
		old, later := expiring(ttls[0]), expiring(ttls[1])
		restored, ended := old.End(Ending{Later: later, Now: hour})
		if token, _ := restored.AccessToken(tokenID(1)); token.Expires != hour || (len(ended.Changes) > 0) != (ttls[1] == hour) {
			t.Errorf("TTLs %v: got the expiry %d and the changes %q, want %d", ttls, token.Expires, ended.Changes, hour)
		}
		restored, _ = old.End(Ending{Later: later, Now: 3 * hour})
		if len(restored.AccessTokens()) != 0 || len(restored.ExpiredTokens()) != 1 {
			t.Errorf("TTLs %v: got the tokens %v and the records %v, want only a record", ttls, restored.AccessTokens(), restored.ExpiredTokens())
		}
	}
}
