package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// modelTest makes random requests to a Machine and to [kvtest.Model].
type modelTest struct {
	t     *testing.T
	g     *generator
	m     *Machine
	model *kvtest.Model
	index uint64
	now   int64
}

func (x *modelTest) apply(command []byte) any {
	x.index++
	results := make([]any, 1)
	x.m.Apply(Position{x.index, 1, x.now, 0}, [][]byte{command}, results)
	return results[0]
}

// step makes one random request and compares the results, or advances the time.
func (x *modelTest) step() {
	ctx, g := context.Background(), x.g
	switch n := g.IntN(20); {
	case n < 14:
		t := g.validTxn()
		if g.IntN(4) == 0 {
			t.ID = kv.RequestID{Client: [16]byte{byte(g.IntN(3))}, Seq: 1 + uint64(g.IntN(60))}
		}
		want, err := x.model.Txn(ctx, t)
		x.compareResult(x.apply(EncodeTxn(nil, &t)), &want, err)
	case n < 15:
		grant := kv.Grant{ID: 1 + g.lease(), TTL: time.Duration(1+g.IntN(3000)) * time.Millisecond}
		want, err := x.model.Grant(ctx, grant)
		x.compareResult(x.apply(EncodeGrant(nil, grant.ID, grant.TTL)), &want, err)
	case n < 16:
		id := g.lease()
		want, err := x.model.KeepAlive(ctx, id)
		x.compareResult(x.apply(EncodeKeepAlive(nil, id)), &want, err)
	case n < 17:
		id := g.lease()
		want, err := x.model.Revoke(ctx, id)
		x.compareResult(x.apply(EncodeRevoke(nil, id)), &want, err)
	case n < 18:
		if rev := g.revision - kv.Revision(g.IntN(40)); rev > 0 && g.IntN(5) == 0 {
			want, err := x.model.Compact(ctx, rev)
			x.compareResult(x.apply(EncodeCompact(nil, rev)), &want, err)
		}
	default:
		d := g.IntN(300)
		x.model.Advance(time.Duration(d) * time.Millisecond)
		x.now += int64(d)
		x.expire()
	}
}

func (x *modelTest) compareResult(got, want any, wantErr error) {
	x.t.Helper()
	if wantErr != nil {
		if err, ok := got.(error); !ok || !errors.Is(err, errors.Unwrap(wantErr)) && err.Error() != wantErr.Error() {
			x.t.Fatalf("entry %d: got %v, want error %v", x.index, got, wantErr)
		}
		return
	}
	if diff := diffResults(want, got); diff != "" {
		x.t.Fatalf("result of entry %d (-want +got):\n%s", x.index, diff)
	}
	x.g.revision = x.m.header().Revision
}

// expire applies expire commands, as the leader does.
func (x *modelTest) expire() {
	for {
		command, more := x.m.Expiry(1, kv.Time(x.now), 1000)
		if command != nil {
			x.apply(command)
		} else if !more {
			break
		}
	}
	x.index++
	x.m.Apply(Position{x.index, 1, x.now, 0}, nil, nil)
}

// compareState compares all leases, and the keys at several revisions.
func (x *modelTest) compareState() {
	ctx, t := context.Background(), x.t
	v := x.m.View()
	defer v.Close()
	compare := func(what string, got, want any, err, wantErr error) {
		t.Helper()
		if err := errors.Join(err, wantErr); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if diff := diffResults(want, got); diff != "" {
			t.Fatalf("%s (-want +got):\n%s", what, diff)
		}
	}
	for rev := v.CompactRevision(); rev <= v.Header().Revision; rev += 1 + (v.Header().Revision-rev)/4 {
		all := kv.Range{Key: []byte{0}, End: []byte{0}, Revision: rev}
		want, wantErr := x.model.Range(ctx, all)
		got, err := v.Range(&all)
		compare(fmt.Sprintf("keys at revision %d", rev), got, want, err, wantErr)
	}
	want, wantErr := x.model.Leases(ctx)
	got, err := v.Leases()
	compare("leases", got, want, err, wantErr)
	for _, id := range want.IDs {
		want, wantErr := x.model.TimeToLive(ctx, id, true)
		got, err := v.TimeToLive(id, true)
		compare(fmt.Sprintf("lease %d", id), got, want, err, wantErr)
	}
	x.checkLeaseTable(v)
}

// checkLeaseTable checks that the lease table contains all keys that have a lease or a TTL.
func (x *modelTest) checkLeaseTable(v View) {
	res, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}})
	if err != nil {
		x.t.Fatal(err)
	}
	attached, ttls := 0, 0
	for _, k := range res.KVs {
		if k.Lease != 0 {
			attached++
		}
		if k.Expires != 0 {
			ttls++
		}
	}
	wantEqual(x.t, "attached keys in the lease table", x.m.shared.leases.Attached(), attached)
	wantEqual(x.t, "keys with a TTL in the lease table", x.m.shared.leases.TTLs(), ttls)
}

// TestMachineMatchesModel also restarts the machine and compacts its memory, which must not affect
// any result.
func TestMachineMatchesModel(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			x := &modelTest{t: t, g: newGenerator(seed), m: New(Options{}), model: kvtest.NewModel(kv.Limits{}), index: 1}
			x.m.Bootstrap(1, []kv.Member{{ID: 1}})
			defer func() { x.m.Close() }()
			for i := range 600 {
				x.step()
				switch {
				case x.g.IntN(100) == 0:
					x.m = restored(t, x.m)
				case x.g.IntN(10) == 0:
					x.m.Maintain()
				}
				if i%50 == 0 {
					x.compareState()
				}
			}
			x.compareState()
		})
	}
}

// TestDeterminism applies one log on several members, which compact, take snapshots and restart at
// different times. All results, hashes and snapshot sections must be equal.
func TestDeterminism(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			g := newGenerator(100 + seed)
			log := g.entries(1000)
			members := make([]*Machine, 4)
			for i := range members {
				members[i] = New(Options{})
				members[i].Bootstrap(5, []kv.Member{{ID: 1}, {ID: 2}, {ID: 3}})
			}
			for i := range log {
				e, index := &log[i], i+2
				want := errorText(e.apply(members[0], index, make([]any, len(e.commands))))
				for _, m := range members[1:3] {
					if diff := diffResults(want, errorText(e.apply(m, index, make([]any, len(e.commands))))); diff != "" {
						t.Fatalf("results of entry %d on two members:\n%s", index, diff)
					}
				}
				e.apply(members[3], index, nil)
				_, wantHash := members[0].Hash()
				for j, m := range members {
					if _, hash := m.Hash(); hash != wantHash {
						t.Fatalf("hash of member %d after entry %d: got %x, want %x", j, index, hash, wantHash)
					}
				}
				members[1].Maintain()
				if g.IntN(40) == 0 {
					members[1] = restored(t, members[1])
				}
				if g.IntN(60) == 0 {
					members[2] = restored(t, members[2])
				}
			}
			want := sectionsOf(t, members[0])
			for i, m := range members {
				if !bytes.Equal(sectionsOf(t, m), want) {
					t.Errorf("the snapshot sections of members 0 and %d differ", i)
				}
				m.Close()
			}
		})
	}
}

// sectionsOf returns the part of a snapshot before the keys.
func sectionsOf(t testing.TB, m *Machine) []byte {
	t.Helper()
	var keys bytes.Buffer
	v := m.View()
	defer v.Close()
	if _, err := v.keys.WriteTo(&keys); err != nil {
		t.Fatal(err)
	}
	return bytes.TrimSuffix(snapshotOf(t, m), keys.Bytes())
}

func TestHashDependsOnEveryField(t *testing.T) {
	put := func(change func(*kv.Op)) []byte {
		op := kv.Op{Kind: kv.OpPut, Key: []byte("a"), Value: []byte("1")}
		change(&op)
		return encodeOps(op)
	}
	newMachine := func() *testMachine {
		m := newTestMachine(t)
		m.mustApply(EncodeGrant(nil, 7, time.Hour))
		m.mustApply(encodeOps(putOf("x")))
		return m
	}
	wantDistinctHashes(t, newMachine, map[string][]byte{
		"put":                      put(func(*kv.Op) {}),
		"other key":                put(func(op *kv.Op) { op.Key = []byte("b") }),
		"other value":              put(func(op *kv.Op) { op.Value = []byte("2") }),
		"value is part of the key": put(func(op *kv.Op) { op.Key, op.Value = []byte("a1"), nil }),
		"long value":               put(func(op *kv.Op) { op.Value = bytes.Repeat([]byte("1"), 300) }),
		"long value, other end":    put(func(op *kv.Op) { op.Value = append(bytes.Repeat([]byte("1"), 299), '2') }),
		"TTL":                      put(func(op *kv.Op) { op.TTL = time.Second }),
		"lease":                    put(func(op *kv.Op) { op.Lease = 7 }),
		"missing lease":            put(func(op *kv.Op) { op.Lease = 9 }),
		"delete":                   encodeOps(deleteOf("x", "")),
		"delete of a missing key":  encodeOps(deleteOf("y", "")),
	})
}
