package machine

import (
	"bufio"
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// FuzzCommand applies arbitrary bytes as a command. Apply must return a result or panic with a
// *CommandError. The resulting state must survive a restart.
func FuzzCommand(f *testing.F) {
	g := newGenerator(1)
	for range 40 {
		f.Add(g.command(1))
	}
	f.Add(EncodeUpdateMember(nil, kv.Member{ID: 1, Name: "x"}))
	f.Add(EncodeAlarm(nil, kv.Alarm{Member: 1, Type: kv.AlarmNoSpace}, true))
	f.Add(EncodeBackupSchedule(nil, new(testSchedule())))
	f.Add(EncodeQuota(nil, &kv.QuotaChange{Prefix: "k", MaxKeys: new(int64(1))}))
	f.Add(EncodeSchema(nil, &kv.Schema{Prefix: "k/", Document: "{}"}))
	f.Add((&Verdict{Schemas: 1, Invalid: []uint64{0}}).Append(EncodeTxn(nil, &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("k")}}})))
	f.Add(EncodeDowngrade(nil, "3.6.0"))
	f.Add(EncodeRetireKeys(nil, []Fingerprint{{1}, {2}}))
	f.Add(EncodeTokenChange(nil, accessTokenID(1), kv.TokenChange{Rate: new(int64(5)), Suspended: new(true)}))
	for range 10 {
		f.Add(g.withRandomCallerAndTrace(g.accessTokenCommand()))
	}
	f.Add(encodeOps(kv.Op{Kind: kv.OpDelete, PrevKV: true})) // with an empty key
	f.Add(AppendTrace(AppendCaller(EncodeGrant(nil, 9, time.Second), 0, &kv.Caller{User: "u", AuthRevision: 1}), []byte("trace")))
	f.Fuzz(func(t *testing.T, command []byte) {
		if n := len(TraceOf(command)); n > MaxTrace {
			t.Fatalf("trace context of %d bytes: want at most %d", n, MaxTrace)
		}
		if len(command) > 18 && command[0] == byte(kindUploadPiece) {
			d := decoder{data: command[18:]}
			d.uint()
			if d.uint() > 1<<20 {
				return // would allocate the memory of a large upload
			}
		}
		m := New(Options{})
		m.Bootstrap(1, []kv.Member{{ID: 1}})
		m.Apply(Position{2, 1, 1, 0}, [][]byte{
			EncodeGrant(nil, 3, time.Second),
			encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("k01"), Value: []byte("v"), Lease: 3, TTL: time.Second}),
			encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("k01"), TTL: time.Second, Expires: 500}),
		}, nil)
		before := m.header().Revision
		results := make([]any, 1)
		if r := recovered(func() { m.Apply(Position{3, 1, 2000, 0}, [][]byte{command}, results) }); r != nil {
			if _, ok := r.(*CommandError); !ok {
				panic(r)
			}
			m.Close()
			return
		}
		if err, failed := results[0].(error); failed && m.header().Revision != before {
			t.Fatalf("revision after error %v: got %d, want %d", err, m.header().Revision, before)
		}
		restored(t, m).Close()
	})
}

// FuzzTxn decodes arbitrary bytes as a transaction. A decoded transaction must be equal after it is
// encoded and decoded again.
func FuzzTxn(f *testing.F) {
	g := newGenerator(2)
	for range 40 {
		txn := g.validTxn()
		f.Add(EncodeTxn(nil, &txn))
	}
	f.Fuzz(func(t *testing.T, command []byte) {
		if len(command) < 2 {
			return
		}
		want, err := decodeTxn(command)
		if err != nil {
			return
		}
		got, err := decodeTxn(EncodeTxn(nil, want))
		if err != nil {
			t.Fatalf("decode %+v: %v", want, err)
		}
		if diff := diffResults(want, got); diff != "" {
			t.Fatalf("transaction after encoding (-want +got):\n%s", diff)
		}
	})
}

func decodeTxn(command []byte) (*kv.Txn, error) {
	d := decoder{data: command[2:]}
	t := &kv.Txn{}
	if kind(command[0]) == kindPut {
		t.Success = make([]kv.Op, 1)
		d.put(&t.Success[0])
	} else {
		t.ID = d.requestID(command[1] & flagRequestID)
		d.branches(t, 1)
	}
	err := d.end()
	if d.uploadIncomplete {
		err = ErrUploadIncomplete
	}
	return t, err
}

// FuzzResult decodes arbitrary bytes as a retained result.
func FuzzResult(f *testing.F) {
	f.Add(string(encodeResult(nil, &kv.TxnResult{Ops: []kv.OpResult{
		{Kind: kv.OpPut, Prev: []kv.KeyValue{{Key: []byte("k"), Value: []byte("v"), Lease: 3, Expires: 7}}},
		{Kind: kv.OpRange, Range: &kv.RangeResult{Count: 9, More: true}},
		{Kind: kv.OpTxn, Txn: &kv.TxnResult{Succeeded: true, Ops: []kv.OpResult{{Kind: kv.OpDelete, Deleted: 3}}}},
	}})))
	f.Add(string(encodeTooLarge(nil, &kv.TxnResult{})))
	f.Fuzz(func(t *testing.T, data string) {
		want, err := decodeResult(data)
		if err != nil {
			if !errors.Is(err, kv.ErrCorrupt) && !errors.Is(err, kv.ErrRequestTooOld) {
				t.Fatalf("unexpected error: %v", err)
			}
			return
		}
		got, err := decodeResult(string(encodeResult(nil, want)))
		if err != nil {
			t.Fatal(err)
		}
		if diff := diffResults(want, got); diff != "" {
			t.Fatalf("result after encoding (-want +got):\n%s", diff)
		}
	})
}

// FuzzSections decodes arbitrary bytes as the part of a snapshot before the keys. A decoded
// snapshot must have the same encoding after it is decoded again.
func FuzzSections(f *testing.F) {
	g := newGenerator(3)
	m := newTestMachine(f)
	for _, n := range []int{0, 30, 200} {
		for _, e := range g.entries(n) {
			m.index++
			m.time = max(m.time, e.now)
			m.Apply(Position{m.index, 99, m.time, 0}, e.commands, nil)
		}
		f.Add(sectionsOf(f, m.Machine))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		m := New(Options{})
		defer m.Close()
		snapshot, err := m.readSnapshot(bufio.NewReader(bytes.NewReader(data)))
		if err != nil {
			if !errors.Is(err, kv.ErrCorrupt) && !errors.Is(err, kv.ErrUnsupported) {
				t.Fatalf("unexpected error: %v", err)
			}
			return
		}
		snapshot.keys = m.store.View()
		defer snapshot.keys.Close()
		var first, second bytes.Buffer
		if err := snapshot.write(&first); err != nil {
			t.Fatal(err)
		}
		decoded, err := m.readSnapshot(bufio.NewReader(bytes.NewReader(first.Bytes())))
		if err != nil {
			t.Fatal(err)
		}
		decoded.keys = snapshot.keys
		if err := decoded.write(&second); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(first.Bytes(), second.Bytes()) {
			t.Fatalf("encoding of the decoded snapshot: got %x, want %x", second.Bytes(), first.Bytes())
		}
	})
}
