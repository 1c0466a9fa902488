package auth

import (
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
