package auth

import (
	"bytes"
	"crypto/sha256"
	"strconv"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func withRule(t *testing.T) *Tables {
	tables, _ := New().Bootstrap(kv.TokenID{1}, 0)
	tables, _ = tables.With(&Change{Op: AddRole, Role: "app"})
	tables = changeTrust(t, tables, TrustChange{Op: SetIssuer, Issuer: trust.Issuer{Name: "i", IssuerSettings: trust.IssuerSettings{Audience: "a"}}})
	return changeTrust(t, tables, TrustChange{
		Op: SetRule, Rule: trust.Rule{Name: "r", Issuer: "i", Claims: []string{"sub=a"}, Roles: []string{"app"}, TTL: time.Minute},
	})
}

func changeTrust(t *testing.T, tables *Tables, c TrustChange) *Tables {
	t.Helper()
	c, ok := DecodeTrustChange(c.Append(nil))
	next, err := tables.WithTrust(&c, new(Subject))
	if err != nil || !ok {
		t.Fatal(err, ok)
	}
	return next
}

func TestExternalLoginsLeaveNothing(t *testing.T) {
	need.Long(t)
	tables, logins := withRule(t), NewLoginTokens()
	before := tables.AppendTrust(nil, logins)
	for i := range MaxLoginTokens + 100 {
		name := trust.Name("i", "a", "", "pod", strconv.Itoa(i))
		l := trust.Login{Token: sha256.Sum256([]byte(name)), Name: name, Rules: []uint64{tables.Rules()[0].Serial}}
		if err := tables.LogIn(logins.External, &l, 0, 1); err != nil {
			t.Fatal(err)
		}
	}
	full, copied, copiedLogins := tables.AppendTrust(nil, logins), New(), NewLoginTokens()
	if err := copied.DecodeTrust(full, copiedLogins); err != nil || !bytes.Equal(copied.AppendTrust(nil, copiedLogins), full) {
		t.Errorf("the decoded state differs: %v", err)
	}
	logins.External.Expire(logins.External.NextExpiry(), MaxLoginTokens)
	if !bytes.Equal(tables.AppendTrust(nil, logins), before) || len(logins.External.countByUser) > 0 {
		t.Errorf("%d logins remain", logins.External.Len())
	}
}

func TestRestoreRevivesNoRule(t *testing.T) {
	backup := withRule(t)
	changed, moved := *backup.Rules()[0], backup.Issuers()[0]
	changed.Claims, moved.Audience = []string{"sub=b"}, "b"
	for _, c := range []TrustChange{{Op: DeleteRule, Rule: changed}, {Op: SetRule, Rule: changed}, {Op: DeleteIssuer, Issuer: moved}, {Op: SetIssuer, Issuer: moved}} {
		if restored, _ := backup.End(Ending{Later: changeTrust(t, backup, c)}); len(restored.Rules()) > 0 {
			t.Errorf("the rule has returned after %+v", c)
		}
	}
	later, _ := backup.With(&Change{Op: DeleteRole, Role: "app"})
	if restored, _ := backup.End(Ending{Later: later}); len(restored.Rules()) != 1 || len(restored.Rules()[0].Roles) > 0 {
		t.Errorf("rules %+v, want one without roles", restored.Rules())
	}
}

func FuzzTrust(f *testing.F) {
	f.Add(New().AppendTrust(nil, NewLoginTokens()))
	f.Add((&TrustChange{Op: SetRule}).Append(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		tables, logins := New(), NewLoginTokens()
		if tables.DecodeTrust(data, logins) == nil && New().DecodeTrust(tables.AppendTrust(nil, logins), NewLoginTokens()) != nil {
			t.Error("cannot decode the state again")
		}
		if c, ok := DecodeTrustChange(data); ok {
			_, _ = withRule(t).WithTrust(&c, new(Subject)) // must not panic
		}
	})
}
