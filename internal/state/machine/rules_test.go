package machine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

func quotaOf(prefix string, bytes, keys int64) []byte {
	return EncodeQuota(nil, &kv.QuotaChange{Prefix: prefix, MaxBytes: &bytes, MaxKeys: &keys})
}

func schemaOf(prefix string) []byte {
	return EncodeSchema(nil, &kv.Schema{Prefix: prefix, Document: "{}"})
}

// sized returns a put whose key and value have this size together.
func sized(key string, size int) kv.Op {
	return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: make([]byte, size-len(key))}
}

func TestQuotaJudgesNetChange(t *testing.T) {
	m := newTestMachine(t)
	wantError(t, "at level 1", m.apply(quotaOf("a/", 100, 2)), kv.ErrLevelTooLow)
	m.atLevel3().mustApply(encodeOps(sized("a/1", 50), sized("a0", 500)))
	m.mustApply(quotaOf("a/", 100, 2))
	worker := &Verdict{Allowance: StoresReason}
	for i, c := range []struct {
		command     []byte
		want        error
		bytes, keys int64
	}{
		{encodeOps(sized("a/2", 51)), kv.ErrQuotaExceeded, 50, 1},
		{encodeOps(sized("a/2", 5), sized("a/3", 5)), kv.ErrQuotaExceeded, 50, 1},
		{encodeOps(sized("a/2", 50)), nil, 100, 2},
		{encodeOps(sized("a/3", 50), deleteOf("a/1", "")), nil, 100, 2},
		{encodeOps(deleteOf("a/2", ""), deleteOf("a/", "a/3"), sized("a/4", 60)), kv.ErrQuotaExceeded, 100, 2},
		{encodeOps(deleteOf("a0", ""), nested(kv.Txn{Success: []kv.Op{sized("a/2", 51)}})), kv.ErrQuotaExceeded, 100, 2},
		{encodeOps(nested(kv.Txn{Failure: []kv.Op{sized("a/2", 51)}})), nil, 100, 2},
		{worker.Append(encodeOps(sized("a/4", 101))), kv.ErrQuotaExceeded, 100, 2},
		{worker.Append(encodeOps(sized("a/4", 100))), nil, 200, 3},
		{(&Verdict{Allowance: WorksOnJob}).Append(encodeOps(sized("a/4", 500))), nil, 600, 3},
		{encodeOps(sized("a/4", 99)), nil, 199, 3},
		{encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("a/4"), IgnoreValue: true}), nil, 199, 3},
		{encodeOps(sized("a/5", 500), deleteOf("a/", "\x00")), nil, 0, 0},
	} {
		wantError(t, fmt.Sprint("command ", i), m.apply(c.command), c.want)
		for range 2 {
			wantEqual(t, fmt.Sprint("use ", i), m.Quotas(), []kv.Quota{{Prefix: "a/", MaxBytes: 100, MaxKeys: 2, Bytes: c.bytes, Keys: c.keys}})
			m.restart()
		}
	}
}

// A revision with both kinds of keys would put the values of a quota into the history of the other
// keys.
func TestKeysWithQuotaExpireApart(t *testing.T) {
	m := newTestMachine(t).atLevel3()
	m.mustApply(quotaOf("a/", 100, 0))
	for i, key := range []string{"a/1", "b/1", "a/2", "b/2"} {
		m.mustApply(encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte(key), TTL: time.Duration(i+1) * time.Second}))
	}
	m.time += 10_000
	for _, want := range []string{"a/1 a/2 true", "b/1 b/2 false"} {
		_, keys, more := m.Expired(kv.Time(m.time), 10)
		got := ""
		for _, k := range keys {
			got += string(k.Key) + " "
		}
		wantEqual(t, "expired keys and more", fmt.Sprint(got, more), want)
		m.mustApply(EncodeExpire(nil, 1, nil, keys))
	}
}

func TestInvalidRules(t *testing.T) {
	m := newAuthMachine(t).atLevel3()
	for _, encode := range []func(string) []byte{schemaOf, func(prefix string) []byte { return quotaOf(prefix, 1, 0) }} {
		m.mustApply(encode("a/b/"))
		m.mustApply(encode("a/c/"))
		for _, prefix := range []string{"a/", "a/b/c/"} {
			wantCode(t, prefix, m.apply(encode(prefix)), kv.FailedPrecondition)
		}
		for _, prefix := range []string{"", "\xff/", strings.Repeat("/", kv.MaxRulePrefix+1)} {
			wantCode(t, prefix, m.apply(encode(prefix)), kv.InvalidArgument)
		}
		wantError(t, "user", m.apply(m.asUser("u", encode("b/"))), kv.ErrPermissionDenied)
	}
	wantError(t, "no limit", m.apply(quotaOf("b/", 0, 0)), ErrNoQuotaLimit)
	wantCode(t, "reserved", m.apply(schemaOf(kv.ReservedPrefix)), kv.InvalidArgument)
	wantDistinctHashes(t, func() *testMachine { return newTestMachine(t).atLevel3() }, map[string][]byte{
		"bytes": quotaOf("a/", 1, 0), "keys": quotaOf("a/", 0, 1), "prefix": quotaOf("b/", 1, 0), "a": schemaOf("a/"), "b": schemaOf("b/"),
	})
}

func TestVerdictNeedsCurrentSchema(t *testing.T) {
	m := newTestMachine(t).atLevel3()
	m.mustApply(schemaOf("a/"))
	m.mustApply(schemaOf("b/"))
	m.Bootstrap(2, m.Members())
	m.restart()
	first := &Verdict{Schemas: 1}
	wantError(t, "unchecked", m.apply(encodeOps(putOf("a/1"))), ErrSchemasChanged)
	wantError(t, "unchanged schema", m.apply(first.Append(encodeOps(putOf("a/1")))), nil)
	wantError(t, "newer schema", m.apply(first.Append(encodeOps(putOf("b/1")))), ErrSchemasChanged)
	wantError(t, "exempt", m.apply(encodeOps(putOf("c"), deleteOf("b/", "b0"))), nil)

	invalid := &Verdict{Schemas: 2, Invalid: []uint64{0}}
	wantError(t, "invalid", m.apply(invalid.Append(encodeOps(deleteOf("a/1", "")))), kv.ErrSchemaViolation)
	wantError(t, "absent key", m.apply(invalid.Append(encodeOps(deleteOf("a/2", "")))), nil)
	m.mustApply(EncodeSchema(nil, &kv.Schema{Prefix: "a/"}))
	wantError(t, "removed schema", m.apply(invalid.Append(encodeOps(putOf("a/1")))), nil)
}

func TestIdleWorkersHaveTheirOwnQuota(t *testing.T) {
	m := newTestMachine(t).atLevel3()
	m.mustApply(quotaOf("a/", 100, 0))
	m.addLeases()
	put := func(key string, size int, id kv.LeaseID) any {
		return m.apply(encodeOps(withLease(sized(key, size), id)))
	}
	wantError(t, "other key with a lease", put("a/q/7", 101, 7), kv.ErrQuotaExceeded)
	wantError(t, "key of another worker", put("a/q/waiting/8", 101, 7), kv.ErrQuotaExceeded)
	wantError(t, "worker that fills the space", put("a/q/waiting/7", maxIdleBytes, 7), nil)
	wantError(t, "next worker", put("a/q/waiting/8", 20, 8), kv.ErrQuotaExceeded)
	wantError(t, "job", put("a/q/job", 100, 0), nil)
}

func TestSchemaOverrideIsRestrictedAndAudited(t *testing.T) {
	m := newAuthMachine(t).atLevel3()
	m.mustApply(schemaOf("c/"))
	m.withHistory()
	put := func(user string, v Verdict) any { return m.apply(m.asUser(user, v.Append(encodeOps(putOf("c/1"))))) }
	override := Verdict{Schemas: 1, Invalid: []uint64{0}, Override: true}
	wantError(t, "valid write", put("u", Verdict{Schemas: 1}), nil)
	wantError(t, "override by a user", put("u", override), kv.ErrPermissionDenied)
	m.wantAudit("the writes of the user")
	wantError(t, "override by root", put("root", override), nil)
	m.wantAudit("the override", auditRecord{"schema override", "c/", `key "c/1"`})
}

// applyChecked checks op in a view, as the proposing member does, and then applies it.
func (m *testMachine) applyChecked(c *kv.Caller, op kv.Op) any {
	txn := &kv.Txn{Success: []kv.Op{op}}
	v := m.ViewAs(c)
	defer v.Close()
	if err := v.AuthorizeTxn(txn); err != nil {
		return err
	}
	effect, err := v.Effect(txn)
	if err != nil {
		return err
	}
	verdict := Verdict{Schemas: effect.Schemas.Revision, Basis: effect.Basis}
	return m.apply(AppendCaller(verdict.Append(EncodeTxn(nil, txn)), 0, c))
}

func TestSchemaFollowsItsKey(t *testing.T) {
	m := newTestMachine(t).atLevel(Level4)
	for _, c := range []struct {
		name, document string
		changes        uint64
	}{
		{"new schema", "{}", 1},
		{"same document", "{}", 1},
		{"other document", "true", 2},
		{"removal", "", 3},
		{"second removal", "", 3},
	} {
		wantError(t, c.name, m.applyChecked(nil, schemakey.Op(&kv.Schema{Prefix: "a/", Document: c.document})), nil)
		document := ""
		if s := m.Schemas().Get("a/"); s != nil {
			document = s.Document
		}
		wantEqual(t, c.name+": document", document, c.document)
		wantEqual(t, c.name+": number of changes", m.Schemas().Revision, c.changes)
	}
}

func TestClusterRoleWritesOnlySchemaKeys(t *testing.T) {
	m := newAuthMachine(t).atLevel(Level4)
	admin := m.tokenWithRole(1, "admin", kv.ClusterRole)
	for name, document := range map[string]string{"set": "{}", "remove": ""} {
		m.mustApply(EncodeSchema(nil, &kv.Schema{Prefix: "a/", Document: "true"}))
		op := schemakey.Op(&kv.Schema{Prefix: "a/", Document: document})
		wantError(t, name+" a schema without the role", m.applyChecked(m.callerOf("u"), op), kv.ErrPermissionDenied)
		wantError(t, name+" a schema", m.applyChecked(admin, op), nil)
	}
	wantError(t, "delete another key", m.apply(AppendCaller(encodeOps(deleteOf("k", "")), 0, admin)), kv.ErrPermissionDenied)
}
