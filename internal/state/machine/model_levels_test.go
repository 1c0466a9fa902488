package machine

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/requestid"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// newerCommand returns a command of a kind that generator.command omits.
func (g *generator) newerCommand(m *Machine) []byte {
	on, n := g.IntN(4) > 0, int64(g.IntN(4))
	login := kv.TokenID{0xee, byte(1 + g.IntN(5))}
	name := trust.Name("i", fmt.Sprint(g.IntN(3)), "", "", "")
	schema := kv.Schema{Prefix: fmt.Sprint("s", g.IntN(2), "/"), Document: "{}"[:2*g.IntN(2)], Strict: g.IntN(2) == 0}
	switch g.IntN(18) {
	case 0:
		return EncodeHistory(nil, &kv.HistoryChange{Enabled: &on, AddExclude: []string{string(g.key())}}, time.UnixMilli(1e12))
	case 1:
		return EncodePurge(nil, g.key(), g.end())
	case 2:
		return EncodeQuota(nil, &kv.QuotaChange{Prefix: fmt.Sprint("k", g.IntN(3)), MaxKeys: new(3 * n), MaxBytes: new(500 * n)})
	case 3:
		return EncodeQuota(nil, &kv.QuotaChange{Prefix: fmt.Sprint("k", g.IntN(9))})
	case 4:
		return EncodeSchema(nil, &schema)
	case 5:
		t := kv.Txn{Success: []kv.Op{schemakey.Op(&schema)}}
		v := m.View()
		defer v.Close()
		if e, err := v.Effect(&t); err == nil {
			return (&Verdict{Schemas: e.Schemas.Revision, Basis: e.Basis}).Append(EncodeTxn(nil, &t))
		}
	case 6:
		return EncodeTokenChange(nil, g.accessTokenID(), kv.TokenChange{Leases: &n, Suspended: new(!on)})
	case 7:
		return EncodeMachineToken(nil, &kv.NewAccessToken{ID: g.accessTokenID(), Roles: []string{kv.RootName}, Machine: "m"})
	case 8:
		return EncodeSettings(nil, SettingsChange{ProtectLeases: &on, LeaderZone: new("z")})
	case 9:
		return EncodeRetireKeys(nil, []Fingerprint{{byte(g.IntN(9))}})
	case 10:
		return EncodeSecretKeys(nil, keyclass.SecretRules{Prefixes: []string{string(g.key())}}, !on)
	case 11:
		issuer := trust.Issuer{Name: "i", IssuerSettings: trust.IssuerSettings{URL: "u", Audience: fmt.Sprint(g.IntN(20) / 19)}}
		return EncodeTrustChange(nil, &auth.TrustChange{Op: auth.SetIssuer, Issuer: issuer})
	case 12:
		c := auth.TrustChange{Op: auth.SetRule, Rule: trust.Rule{
			Name: fmt.Sprint("r", n), Issuer: "i", Claims: []string{"sub=*"}, Roles: []string{kv.AuthAdminRole}, TTL: trust.MinTTL,
		}}
		c.Issuer.URL = "u"
		return EncodeTrustChange(nil, &c)
	case 13:
		if rules := m.AuthTables().Rules(); len(rules) > 0 {
			rule := rules[g.IntN(len(rules))].Serial
			return EncodeExternalLogin(nil, &trust.Login{Token: login, Name: name, IssuedAt: 2e12, Rules: []uint64{rule}})
		}
	case 14:
		return EncodeExternalLogout(nil, name)
	case 15:
		return AppendCaller(g.accessTokenCommand(), 0, &kv.Caller{User: name, Token: login.Mark()})
	case 16:
		return EncodeAlarm(nil, kv.Alarm{Type: kv.AlarmNoSpace}, g.IntN(8) == 0)
	}
	if m.ClusterLevel() >= Level5 && on {
		return encodeOps(kv.Op{Kind: kv.OpPut, Key: g.key(), TTL: time.Second, Expires: m.header().Time + kv.Time(g.IntN(2000)-500)})
	}
	t := g.validTxn()
	t.ID = kv.RequestID{Client: [16]byte{byte(g.IntN(60))}, Seq: requestid.Fingerprint([]byte{byte(n)})}
	return EncodeTxn(nil, &t)
}

// TestRestoredMemberEqualsRunningMemberAtAllLevels extends TestDeterminism to the commands of all
// feature levels.
func TestRestoredMemberEqualsRunningMemberAtAllLevels(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		g := newGenerator(seed)
		var members [2]*Machine
		for i := range members {
			members[i] = New(Options{})
			members[i].Bootstrap(5, []kv.Member{{ID: 1, Name: "n", Level: ProgramLevel}})
		}
		at := Position{Index: 1, Term: 1, Now: 1}
		for i := range 2500 {
			running := members[0]
			at.Index++
			at.Now += int64(g.IntN(g.IntN(2000) + 1))
			if running.ClusterLevel() >= HistoryLevel {
				at.Wall = 1e12 + at.Now
			}
			g.revision = running.Status().Revision
			commands := [][]byte{g.withRandomCaller(g.command(1)), g.newerCommand(running), g.withRandomCaller(g.command(1))}
			const lastRaise = 2000 // level 5 has no kind of command whose rejection would raise it
			if running.CheckProposable(commands[1]) != nil || i == lastRaise {
				commands[1] = EncodeSettings(nil, SettingsChange{Level: new(uint32(1 + i/400))})
			}
			var results [2][]any
			for j, m := range members {
				results[j] = make([]any, len(commands))
				m.Apply(at, commands, results[j])
			}
			if diff := diffResults(errorText(results[0]), errorText(results[1])); diff != "" {
				t.Fatalf("seed %d, entry %d: %s", seed, at.Index, diff)
			}
			if g.IntN(25) > 0 {
				continue
			}
			members[1].Maintain()
			if !bytes.Equal(sectionsOf(t, running), sectionsOf(t, members[1])) { // includes the hash
				t.Fatalf("seed %d, entry %d, level %d: the states differ", seed, at.Index, running.ClusterLevel())
			}
			members[1] = restored(t, members[1])
			wantEqual(t, "use of the quotas", running.Quotas(), members[1].Quotas())
		}
		wantEqual(t, "level", members[0].ClusterLevel(), ProgramLevel)
		members[0].Close()
		members[1].Close()
	}
}
