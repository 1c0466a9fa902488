package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// generator returns random requests for a small number of keys, leases, users and tokens, so that
// many requests affect each other.
type generator struct {
	*rand.Rand
	revision kv.Revision // approximately the current revision
}

func newGenerator(seed uint64) *generator {
	return &generator{Rand: rand.New(rand.NewPCG(seed, 7))}
}

func (g *generator) key() []byte { return fmt.Appendf(nil, "k%02d", g.IntN(30)) }

func (g *generator) end() []byte {
	switch g.IntN(4) {
	case 0:
		return []byte{0}
	case 1:
		return g.key()
	default:
		return nil
	}
}

func (g *generator) lease() kv.LeaseID { return kv.LeaseID(g.IntN(6)) }

// readRevision returns 0, or a revision that can be old, compacted or in the future.
func (g *generator) readRevision() kv.Revision {
	if g.IntN(4) > 0 {
		return 0
	}
	return max(0, g.revision+kv.Revision(g.IntN(20))-17)
}

func (g *generator) value() []byte {
	return bytes.Repeat([]byte{byte('a' + g.IntN(26))}, g.IntN(1+g.IntN(300)))
}

func (g *generator) op(depth int) kv.Op {
	switch n := g.IntN(10); {
	case n < 5:
		op := kv.Op{Kind: kv.OpPut, Key: g.key(), PrevKV: g.IntN(3) == 0, TTL: time.Duration(g.IntN(2)*g.IntN(2000)) * time.Millisecond}
		op.IgnoreValue = g.IntN(10) == 0
		if !op.IgnoreValue {
			op.Value = g.value()
		}
		op.IgnoreLease = g.IntN(10) == 0
		if !op.IgnoreLease && g.IntN(3) == 0 {
			op.Lease = g.lease()
		}
		return op
	case n < 7:
		return kv.Op{Kind: kv.OpDelete, Key: g.key(), End: g.end(), PrevKV: g.IntN(2) == 0}
	case n < 9 || depth == 3:
		return kv.Op{Kind: kv.OpRange, Range: &kv.Range{
			Key: g.key(), End: g.end(), Revision: g.readRevision(), Limit: int64(g.IntN(2) * g.IntN(5)),
			Sort:     kv.Sort{By: kv.SortTarget(g.IntN(5)), Order: kv.SortOrder(g.IntN(3))},
			KeysOnly: g.IntN(4) == 0, CountOnly: g.IntN(6) == 0,
			MinMod: kv.Revision(g.IntN(2) * g.IntN(9)), MaxCreate: kv.Revision(g.IntN(2) * 1000),
		}}
	default:
		t := g.txn(depth + 1)
		return kv.Op{Kind: kv.OpTxn, Txn: &t}
	}
}

func (g *generator) txn(depth int) kv.Txn {
	t := kv.Txn{}
	for range g.IntN(3) {
		c := kv.Compare{Key: g.key(), End: g.end(), Target: kv.CompareTarget(g.IntN(5)), Relation: kv.Relation(g.IntN(4))}
		if c.Target == kv.CompareValue {
			c.Value = g.value()
		} else {
			c.Number = int64(g.IntN(4))
		}
		t.Compare = append(t.Compare, c)
	}
	for range g.IntN(4) {
		t.Success = append(t.Success, g.op(depth))
	}
	for range g.IntN(3) {
		t.Failure = append(t.Failure, g.op(depth))
	}
	return t
}

// validTxn returns a transaction within the default limits.
func (g *generator) validTxn() kv.Txn {
	for {
		t := g.txn(1)
		if g.IntN(2) == 0 {
			t = kv.Txn{Success: []kv.Op{g.op(3)}}
		}
		if _, err := (kv.Limits{}).WithDefaults().CheckTxn(&t); err == nil {
			return t
		}
	}
}

func (g *generator) user() string { return []string{"", "root", "u", "v"}[g.IntN(4)] }

func (g *generator) authRevision() uint64 { return uint64(g.IntN(60)) }

func (g *generator) loginTokenID() kv.TokenID { return kv.TokenID{byte(g.IntN(4))} }

func (g *generator) authCommand() []byte {
	switch g.IntN(8) {
	case 0:
		return EncodeAddLoginToken(nil, &kv.LoginToken{ID: g.loginTokenID(), Caller: kv.Caller{User: g.user(), AuthRevision: g.authRevision()}, TTL: time.Duration(g.IntN(5000)) * time.Millisecond})
	case 1:
		return EncodeRenewLoginToken(nil, g.loginTokenID())
	case 2:
		return EncodeRevokeLoginToken(nil, g.loginTokenID())
	}
	return EncodeAuth(nil, &auth.Change{
		Op: auth.Op(1 + g.IntN(int(auth.LastOp))), Name: g.user(), Role: []string{"root", "r"}[g.IntN(2)],
		Permission: kv.Permission{Access: kv.Access(g.IntN(3)), Key: g.key(), End: g.end()},
	})
}

func (g *generator) accessTokenID() kv.TokenID { return accessTokenID(byte(g.IntN(4))) }

func (g *generator) accessTokenCommand() []byte {
	switch id := g.accessTokenID(); g.IntN(10) {
	case 0:
		return EncodeBootstrapAuth(nil, id)
	case 1:
		return EncodeEnsureRootToken(nil, id)
	case 2, 3:
		return EncodeRevokeAccessToken(nil, id)
	default:
		roles := [][]string{nil, {"root"}, {"r"}, {kv.ClusterRole}, {"r", kv.AuthAdminRole}}[g.IntN(5)]
		n := kv.NewAccessToken{ID: id, TTL: time.Duration(g.IntN(2)*g.IntN(20_000)) * time.Millisecond, Roles: roles}
		for range g.IntN(3) {
			n.Permissions = append(n.Permissions, kv.Permission{Access: kv.Access(g.IntN(3)), Key: g.key(), End: g.end()})
		}
		return EncodeCreateAccessToken(nil, &n)
	}
}

// command returns a command of any kind, except for alarms, downgrades and member updates.
func (g *generator) command(term uint64) []byte {
	switch g.IntN(15) {
	case 0:
		return g.authCommand()
	case 1:
		return g.accessTokenCommand()
	}
	upload := UploadID{byte(g.IntN(4))}
	switch n := g.IntN(20); {
	case n < 9:
		t := g.validTxn()
		if g.IntN(2) == 0 {
			t.ID = kv.RequestID{Client: [16]byte{byte(g.IntN(40))}, Seq: 1 + uint64(g.IntN(200))}
		}
		return EncodeTxn(nil, &t)
	case n < 11:
		offset := int64(g.IntN(4))
		return EncodePiece(nil, Piece{upload, offset * 100, 400}, bytes.Repeat([]byte{'p'}, 100))
	case n < 12:
		t := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: g.key(), Value: make([]byte, 400), PrevKV: true}}}
		return EncodeUploadTxn(nil, &t, upload, 400)
	case n < 14:
		return EncodeGrant(nil, g.lease(), time.Duration(g.IntN(10_000))*time.Millisecond)
	case n < 16:
		return EncodeKeepAlive(nil, []kv.LeaseID{g.lease(), g.lease()}[:1+g.IntN(2)]...)
	case n < 17:
		return EncodeRevoke(nil, g.lease())
	case n < 18:
		return EncodeCompact(nil, max(0, g.revision-kv.Revision(g.IntN(50))))
	case n < 19:
		return EncodeExpire(nil, kv.Term(term-uint64(g.IntN(2))),
			[]ExpiredLease{{g.lease(), uint64(g.IntN(2))}, {g.lease(), 0}},
			[]ExpiredKey{{g.key(), g.revision}, {g.key(), kv.Revision(g.IntN(100))}})
	default:
		on, age := g.IntN(2) == 0, time.Duration(g.IntN(100))*time.Minute
		voters, level := 1+2*g.IntN(4), uint32(g.IntN(2))
		return EncodeSettings(nil, SettingsChange{LeaderReads: &on, Retention: &age, Autopilot: &on, Voters: &voters, DeadAfter: &age, Level: &level})
	}
}

// withRandomCaller adds a caller to some commands.
func (g *generator) withRandomCaller(command []byte) []byte {
	if g.IntN(3) > 0 {
		return command
	}
	if g.IntN(3) == 0 {
		id := g.accessTokenID()
		return AppendCaller(command, 0, &kv.Caller{User: kv.TokenUser(id, ""), Token: id.Mark()})
	}
	return AppendCaller(command, 0, &kv.Caller{User: g.user(), AuthRevision: g.authRevision()})
}

// withRandomCallerAndTrace adds a caller to some commands, and a trace context to others.
func (g *generator) withRandomCallerAndTrace(command []byte) []byte {
	if g.IntN(8) == 0 {
		return AppendTrace(g.withRandomCaller(command), bytes.Repeat([]byte("t"), 1+g.IntN(25)))
	}
	return g.withRandomCaller(command)
}

// entry is a log entry: commands, or the context of a configuration change.
type entry struct {
	term     uint64
	now      int64
	commands [][]byte
	members  []byte
}

// entries returns a random log.
func (g *generator) entries(n int) []entry {
	var log []entry
	term, now := uint64(1), int64(1)
	for i := range n {
		now += int64(g.IntN(g.IntN(2000) + 1))
		if g.IntN(50) == 0 {
			term++
		}
		e := entry{term: term, now: now}
		if g.IntN(30) == 0 {
			member := kv.Member{ID: kv.MemberID(1 + g.IntN(8)), Name: fmt.Sprint(i), Learner: true, Level: uint32(g.IntN(3)), Version: "1.2.3"}
			e.members = EncodeMembers(nil, MemberChange{Op: MemberOp(1 + g.IntN(4)), Member: member})
		}
		for range g.IntN(6) {
			e.commands = append(e.commands, g.withRandomCallerAndTrace(g.command(term)))
		}
		log = append(log, e)
		g.revision = kv.Revision(i)
	}
	return log
}

// apply applies e and returns the results. If results is nil, it returns none.
func (e *entry) apply(m *Machine, index int, results []any) []any {
	at := Position{uint64(index), e.term, e.now, 0}
	if e.members != nil {
		return []any{m.ApplyMembers(at, e.members)}
	}
	m.Apply(at, e.commands, results)
	return results
}

// diffResults returns the differences between two results. Nil and empty slices are equal.
func diffResults(want, got any) string {
	if reflect.DeepEqual(want, got) {
		return "" // faster than cmp.Diff
	}
	return cmp.Diff(want, got, cmpopts.EquateEmpty())
}

// errorText replaces the errors in results by their texts, so that diffResults can compare them.
func errorText(results []any) []any {
	for i, r := range results {
		if err, ok := r.(error); ok {
			results[i] = err.Error()
		}
	}
	return results
}
