package simulator

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// missingLease is the ID of a lease that does not exist.
const missingLease = 1 << 40

// newValue returns a unique value.
func (c *client) newValue() []byte {
	v := fmt.Appendf(nil, "%d.%d", c.id, c.seq)
	if n := c.sim.settings.workload.valueBytes; n > len(v) {
		v = append(v, make([]byte, c.sim.clientRand.IntN(n-len(v)+1))...)
	}
	return v
}

// newTxn returns a random transaction, and its operations as input for the linearizability check.
func (c *client) newTxn(a action) (*kv.Txn, []registerInput) {
	c.seq++
	key := c.sim.randomKey()
	if a == actCompareRevision || a == actLeased || a == actTTL {
		key = c.sim.expiringKey()
	}
	put := kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: c.newValue(), PrevKV: c.sim.clientRand.chance(0.3)}
	now, _ := c.sim.model.keyAt(key, c.sim.model.revision-kv.Revision(c.sim.clientRand.IntN(3)))
	read := kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: []byte(key)}}
	t := &kv.Txn{Success: []kv.Op{put}}
	as := []registerInput{{kind: opPut, key: key, value: string(put.Value)}}
	switch a {
	case actDelete:
		t.Success[0] = kv.Op{Kind: kv.OpDelete, Key: []byte(key), PrevKV: put.PrevKV}
		as[0] = registerInput{kind: opDelete, key: key}
	case actSwap:
		t.Compare = []kv.Compare{{Key: []byte(key), Target: kv.CompareValue, Value: now.Value}}
		if len(now.Value) == 0 {
			t.Compare[0] = kv.Compare{Key: []byte(key), Target: kv.CompareVersion}
		}
		as[0].kind, as[0].expected = opSwap, string(now.Value)
	case actCompareRevision:
		t.Compare = []kv.Compare{{Key: []byte(key), Target: kv.CompareMod, Number: int64(now.ModRevision)}}
		t.Failure = []kv.Op{read}
	case actMultiKey:
		as = append(as, c.addKeys(t, key)...)
	case actLeased:
		if id, ok := c.sim.heldLease(); ok {
			t.Success[0].Lease = id
		}
	case actTTL:
		t.Success[0].TTL = c.sim.clientRand.between(time.Millisecond, 3*time.Second)
		if c.sim.model.level >= machine.Level5 { // keep the expiry time, if the key has one
			t.Success[0].Expires = c.sim.model.keys[key].Expires
		}
	case actNoChange:
		as = nil
		t.Success = []kv.Op{read, {Kind: kv.OpDelete, Key: []byte("never/there")}}
		if c.sim.clientRand.chance(0.5) {
			t.Success = []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: put.Value, Lease: missingLease}}
		}
	}
	if !c.sim.clientRand.chance(0.1) {
		t.ID = kv.RequestID{Client: c.requestClient(), Seq: c.seq}
	}
	return t, as
}

// addKeys adds random puts, deletes and a range read to t. They do not change the transaction's
// first key, which the caller passes in.
func (c *client) addKeys(t *kv.Txn, first string) (as []registerInput) {
	seen := map[string]bool{first: true}
	for range 1 + c.sim.clientRand.IntN(4) {
		key := c.sim.randomKey()
		if seen[key] {
			continue
		}
		seen[key] = true
		if c.sim.clientRand.chance(0.3) {
			t.Success = append(t.Success, kv.Op{Kind: kv.OpDelete, Key: []byte(key), PrevKV: true})
			as = append(as, registerInput{kind: opDelete, key: key})
			continue
		}
		value := fmt.Appendf(nil, "%d.%d/%d", c.id, c.seq, len(seen))
		t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: value})
		as = append(as, registerInput{kind: opPut, key: key, value: string(value)})
	}
	if key := c.sim.expiringKey(); !seen[key] && c.sim.clientRand.chance(0.3) {
		nested := &kv.Txn{
			Compare: []kv.Compare{{Key: []byte("k"), End: []byte("l"), Target: kv.CompareVersion, Relation: kv.Less, Number: int64(c.sim.clientRand.IntN(20))}},
			Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: c.newValue(), PrevKV: true}},
			Failure: []kv.Op{{Kind: kv.OpDelete, Key: []byte(key), PrevKV: true}},
		}
		t.Success = append(t.Success, kv.Op{Kind: kv.OpTxn, Txn: nested})
	}
	all := kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: []byte("k"), End: []byte("l"), Limit: int64(c.sim.clientRand.IntN(4))}}
	t.Success = append(t.Success, all)
	return as
}

func (c *client) requestClient() (id [16]byte) {
	copy(id[:], fmt.Sprintf("client-%d", c.id))
	return id
}
