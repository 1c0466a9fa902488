package machine

import (
	"bytes"
	"maps"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

func encodeSuspension(token byte, suspended bool) []byte {
	return EncodeTokenChange(nil, accessTokenID(token), kv.TokenChange{Suspended: &suspended})
}

func (m *testMachine) tokenWithRole(n byte, name, role string) *kv.Caller {
	return m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(n), Name: name, Roles: []string{role}})
}

func grantBy(c *kv.Caller, id kv.LeaseID) []byte {
	return AppendCaller(EncodeGrant(nil, id, time.Hour), 0, c)
}

func revokeBy(c *kv.Caller, id kv.LeaseID) []byte { return AppendCaller(EncodeRevoke(nil, id), 0, c) }

func TestLeaseLimitOfToken(t *testing.T) {
	m := newAuthMachine(t)
	a, b := m.tokenWithRole(1, "a", "r"), m.tokenWithRole(2, "b", "r")
	limit := func(n int64) []byte { return EncodeTokenChange(nil, accessTokenID(1), kv.TokenChange{Leases: &n}) }
	wantError(t, "limit at level 1", m.apply(limit(2)), kv.ErrLevelTooLow)
	m.mustApply(grantBy(a, 100)) // older programs cannot store the creator
	m.atLevel3().mustApply(limit(2))
	wantError(t, "negative limit", m.apply(limit(-1)), errTokenLimit)
	m.mustApply(grantBy(a, 101))
	m.mustApply(grantBy(a, 102))
	m.mustChangeAuth(permissionOf(kv.ReadAccess, "x", "")) // rebuilds the tokens with this role
	m.restart()
	wantError(t, "third lease", m.apply(grantBy(a, 103)), kv.ErrTooManyLeases)
	wantError(t, "repeated request", m.apply(grantBy(a, 102)), kv.ErrLeaseExists)
	m.mustApply(grantBy(b, 103))
	wantEqual(t, "leases", maps.Collect(m.LeaseCreators()), map[string]int64{"token:a": 2, "token:b": 1})
	m.mustApply(revokeBy(b, 101))
	m.mustApply(revokeBy(b, 103))
	m.mustApply(grantBy(a, 104))
	wantEqual(t, "leases after revocations", maps.Collect(m.LeaseCreators()), map[string]int64{"token:a": 2})
}

func TestProtectedLeases(t *testing.T) {
	m := newAuthMachine(t)
	protect := EncodeSettings(nil, SettingsChange{ProtectLeases: new(true)})
	wantError(t, "at level 1", m.apply(protect), kv.ErrLevelTooLow)
	m.atLevel3().mustApply(protect)
	a, b, admin := m.tokenWithRole(1, "a", "r"), m.tokenWithRole(2, "b", "r"), m.tokenWithRole(3, "admin", kv.ClusterRole)
	m.mustChangeAuth(permissionOf(kv.WriteAccess, "shared", ""))
	for i, creator := range []*kv.Caller{a, a, a, nil} {
		m.mustApply(grantBy(creator, kv.LeaseID(100+i)))
	}
	m.mustApply(encodeOps(withLease(putOf("shared"), 102)))
	m.restart()
	wantError(t, "lease of another token", m.apply(revokeBy(b, 100)), errProtectedLease)
	wantError(t, "lease without a creator", m.apply(revokeBy(b, 103)), errProtectedLease)
	wantError(t, "administrator without access to the keys", m.apply(revokeBy(admin, 102)), kv.ErrPermissionDenied)
	for i, caller := range []*kv.Caller{a, admin, b, nil} {
		m.mustApply(revokeBy(caller, kv.LeaseID(100+i)))
	}
}

func TestSuspensionKeepsARoot(t *testing.T) {
	m := newTestMachine(t).atLevel3()
	m.mustApply(EncodeBootstrapAuth(nil, accessTokenID(1)))
	wantError(t, "only root token", m.apply(encodeSuspension(1, true)), kv.ErrLastRoot)
	root, admin := m.tokenWithRole(2, "second", kv.RootName), m.tokenWithRole(3, "admin", kv.AuthAdminRole)
	wantError(t, "root token by another role", m.apply(AppendCaller(encodeSuspension(1, true), 0, admin)), kv.ErrPermissionDenied)
	wantCode(t, "own token", m.apply(AppendCaller(encodeSuspension(3, true), 0, admin)), kv.FailedPrecondition)
	wantError(t, "unknown token", m.apply(encodeSuspension(9, true)), kv.ErrTokenNotFound)
	m.mustApply(encodeSuspension(2, true))
	m.restart()
	wantError(t, "revocation of the active root", m.apply(EncodeRevokeAccessToken(nil, accessTokenID(1))), kv.ErrLastRoot)
	wantError(t, "token resumes itself", m.apply(AppendCaller(encodeSuspension(2, false), 0, root)), kv.ErrTokenSuspended)

	txn := kv.Txn{Success: []kv.Op{putOf("k")}}
	txn.ID.Client[0], txn.ID.Seq = 1, 1
	write := AppendCaller(EncodeTxn(nil, &txn), 0, root)
	wantError(t, "write", m.apply(write), kv.ErrTokenSuspended)
	m.mustApply(encodeSuspension(2, false))
	m.mustApply(write) // with the same request ID
}

func FuzzTokenLimits(f *testing.F) {
	f.Add([]byte{0, 1, 2, 3, 1})
	f.Add([]byte{1, 1, 2, 3, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		recode := func(data []byte) ([]byte, error) {
			tables, _ := auth.New().Bootstrap(accessTokenID(1), 0)
			err := tables.DecodeTokenLimits(data)
			return tables.AppendTokenLimits(nil), err
		}
		if first, err := recode(data); err == nil {
			if second, err := recode(first); err != nil || !bytes.Equal(first, second) {
				t.Errorf("%x becomes %x, error %v", first, second, err)
			}
		}
	})
}
