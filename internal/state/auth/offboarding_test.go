package auth

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestOldCreatorKeepsNothingOfAChangedIssuer(t *testing.T) {
	tables := withRule(t)
	tables.rules[0].lineage = lineage{"machine:n1", "user:alice"}
	for id, l := range map[int]lineage{
		2: {"machine:n1", "user:alice", "issuer:i", "rule:r", "oidc:i:a"},
		3: {"machine:n1", "user:alice"},
	} {
		var err error
		if tables, err = tables.CreateAccessToken(&kv.AccessToken{ID: tokenID(id)}); err != nil {
			t.Fatal(err)
		}
		tables.findAccessToken(tokenID(id)).lineage = l
	}
	tables, _ = tables.With(&Change{Op: AddUser, Name: "alice", Hash: "hash"})
	viaIssuer, direct := tables.findAccessToken(tokenID(2)).name, tables.findAccessToken(tokenID(3)).name
	for _, issuerChanged := range []bool{false, true} {
		changed := map[string]bool{viaIssuer: true, direct: true, "issuer:i": issuerChanged}
		steps, err := tables.PlanOffboarding(Offboarding{Who: "machine:n1", Logins: NewLoginTokens().External, Changed: changed})
		if err != nil {
			t.Fatal(err)
		}
		ends := map[string]bool{}
		for _, s := range steps {
			ends[s.Credential] = s.Ends()
		}
		if ends["rule:r"] != issuerChanged || ends[viaIssuer] != issuerChanged || ends[direct] {
			t.Errorf("issuer changed: %t; got the steps %+v", issuerChanged, steps)
		}
	}
}

// endedBy returns the credentials that the offboarding of who ends, if n2 and n3 are members.
// A question mark follows those that are undecided.
func endedBy(t *testing.T, tables *Tables, who string, holdings map[string]Holding) string {
	t.Helper()
	steps, err := tables.PlanOffboarding(Offboarding{
		Who: who, Members: []string{"n2", "n3"}, Holdings: holdings, Logins: NewLoginTokens().External,
	})
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, s := range steps {
		switch name := strings.TrimPrefix(s.Credential, tokenPrefix); {
		case s.Undecided():
			names = append(names, name+"?")
		case s.Ends():
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

func TestOffboardingKeepsOnlyTokensThatMembersHold(t *testing.T) {
	tables := New()
	for i, c := range []struct{ name, machine, creator, lineage string }{
		{"first", "n2", "", "user:ann token:join-1"},
		{"of-first", "", "token:first", "user:ann token:join-1 machine:n2 token:first"},
		{"rotated", "n2", "", ""},
		{"lost", "n3", "", "user:ann token:join-2"},
		{"of-lost", "", "token:lost", "user:ann token:join-2 machine:n3 token:lost"},
		{"successor", "n3", "", "user:ann token:join-3"},
		{"of-successor", "", "token:successor", "user:ann token:join-3 machine:n3 token:successor"},
		{"labelled", "n2", "dave", "user:dave"},
		{"of-labelled", "", "token:labelled", "user:dave machine:n2 token:labelled"},
	} {
		id := tokenID(i + 1)
		tables = mustCreateToken(t, tables, kv.AccessToken{
			ID: id, Name: c.name, Machine: c.machine, Creator: c.creator, Created: kv.Time(i), Roles: []string{kv.RootName},
		})
		tables.findAccessToken(id).lineage = strings.Fields(c.lineage)
	}
	first, lost, successor := Holding{Token: tokenID(1).String()}, Holding{Token: tokenID(4).String()}, Holding{Token: tokenID(6).String()}
	rotated := Holding{Token: tokenID(3).String(), Join: tables.JoinOf("n2", first)}
	check := func(who string, n2, n3 Holding, want string) {
		t.Helper()
		if got := endedBy(t, tables, who, map[string]Holding{"n2": n2, "n3": n3}); got != want {
			t.Errorf("the offboarding of %s ends %q, want %q", who, got, want)
		}
	}
	check("ann", rotated, successor, "first lost of-lost")
	check("dave", rotated, successor, "labelled of-labelled")
	check("machine:n3", rotated, successor, "lost of-lost of-successor")
	check("token:lost", rotated, successor, "lost of-lost")
	check("token:rotated", rotated, successor, "")
	check("ann", first, lost, "of-successor successor")
	check("ann", first, Holding{}, "lost? of-lost? of-successor? successor?")
	check("ann", Holding{Token: rotated.Token}, successor, "first lost of-first? of-lost")
	check("ann", Holding{Token: rotated.Token, Join: "another"}, successor, "first lost of-first of-lost")

	tables, err := tables.RevokeAccessToken(tokenID(4))
	if err != nil {
		t.Fatal(err)
	}
	check("ann", first, Holding{}, "of-lost? of-successor? successor?") // a single token proves nothing
	check("token:successor", first, first, "of-successor successor?")
}

func TestOffboardingKeepsTheLastUsableRoot(t *testing.T) {
	tables := New()
	for _, c := range []Change{
		{Op: AddUser, Name: "root", NoPassword: true},
		{Op: GrantRole, Name: "root", Role: kv.RootName},
		{Op: AddUser, Name: "admin", Hash: "hash"},
		{Op: GrantRole, Name: "admin", Role: kv.RootName},
		{Op: Enable},
	} {
		var err error
		if tables, err = tables.With(&c); err != nil {
			t.Fatal(err)
		}
	}
	if got := endedBy(t, tables, "admin", nil); got != "" {
		t.Errorf("the offboarding ends %q, although nobody else can log in as root", got)
	}
	tables = mustCreateToken(t, tables, kv.AccessToken{ID: tokenID(1), Roles: []string{kv.RootName}})
	if got := endedBy(t, tables, "admin", nil); got != "user:admin" {
		t.Errorf("with a root token, the offboarding ends %q, want user:admin", got)
	}
}
