package machine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testMachine is a Machine that applies one command per entry.
type testMachine struct {
	testing.TB
	*Machine
	index uint64
	time  int64
}

// newTestMachine returns the state of a cluster with member 1.
func newTestMachine(t testing.TB) *testMachine { return newTestMachineWith(t, Options{}) }

func newTestMachineWith(t testing.TB, o Options) *testMachine {
	m := &testMachine{TB: t, Machine: New(o), index: 1, time: 1}
	m.Bootstrap(1, []kv.Member{{ID: 1, Name: "one", PeerAddrs: []string{"h1:1"}}})
	t.Cleanup(func() { m.Machine.Close() })
	return m
}

func (m *testMachine) position() Position { return Position{m.index, 1, m.time, 0} }

// apply applies a command in the next entry and returns its result.
func (m *testMachine) apply(command []byte) any {
	m.Helper()
	m.index++
	results := make([]any, 1)
	m.Apply(m.position(), [][]byte{command}, results)
	return results[0]
}

// mustApply applies a command that must succeed.
func (m *testMachine) mustApply(command []byte) {
	m.Helper()
	if err, failed := m.apply(command).(error); failed {
		m.Fatalf("command %q: %v", KindName(command), err)
	}
}

// change applies a Raft configuration change in the next entry.
func (m *testMachine) change(changes ...MemberChange) any {
	m.index++
	return m.ApplyMembers(m.position(), EncodeMembers(nil, changes...))
}

func (m *testMachine) mustChange(changes ...MemberChange) {
	m.Helper()
	if err, failed := m.change(changes...).(error); failed {
		m.Fatalf("change %+v: %v", changes, err)
	}
}

func (m *testMachine) put(key, value string) *kv.TxnResult {
	m.Helper()
	result := m.apply(encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}))
	r, ok := result.(*kv.TxnResult)
	if !ok {
		m.Fatalf("put of %.20q: %v", key, result)
	}
	return r
}

// restart replaces the machine by one that restored its snapshot.
func (m *testMachine) restart() { m.Machine = restored(m.TB, m.Machine) }

func (m *testMachine) hash() uint64 {
	_, hash := m.Hash()
	return hash
}

func encodeOps(ops ...kv.Op) []byte { return EncodeTxn(nil, &kv.Txn{Success: ops}) }

func putOf(key string) kv.Op { return kv.Op{Kind: kv.OpPut, Key: []byte(key)} }

func deleteOf(key, end string) kv.Op {
	return kv.Op{Kind: kv.OpDelete, Key: []byte(key), End: []byte(end)}
}

func rangeOf(key, end string) kv.Op {
	return kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: []byte(key), End: []byte(end)}}
}

// wantError checks that result is an error that wraps want, or no error if want is nil.
func wantError(t testing.TB, what string, result any, want error) {
	t.Helper()
	if err, _ := result.(error); !errors.Is(err, want) {
		t.Errorf("%s: got error %v, want %v", what, err, want)
	}
}

// wantCode checks that result is an error with this code.
func wantCode(t testing.TB, what string, result any, want kv.Code) {
	t.Helper()
	if err, failed := result.(error); !failed || kv.CodeOf(err) != want {
		t.Errorf("%s: got %v, want an error with code %v", what, result, want)
	}
}

func wantEqual[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if reflect.DeepEqual(got, want) {
		return // faster than cmp.Diff
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// recovered runs f and returns the value with which it panicked, or nil.
func recovered(f func()) (r any) {
	defer func() { r = recover() }()
	f()
	return nil
}

// wantCommandError checks that f panics with a [*CommandError].
func wantCommandError(t testing.TB, what string, f func()) *CommandError {
	t.Helper()
	r := recovered(f)
	err, ok := r.(*CommandError)
	if !ok {
		t.Errorf("%s: got panic value %v, want a *CommandError", what, r)
		return &CommandError{}
	}
	return err
}

// wantDistinctHashes applies each command to a new machine. All running hashes must differ.
func wantDistinctHashes(t *testing.T, newMachine func() *testMachine, commands map[string][]byte) {
	t.Helper()
	seen := map[uint64]string{}
	for name, command := range commands {
		m := newMachine()
		m.apply(command)
		hash := m.hash()
		if seen[hash] != "" {
			t.Errorf("commands %q and %q lead to the same hash", name, seen[hash])
		}
		seen[hash] = name
	}
}

func TestInvalidCommandPanics(t *testing.T) {
	put := encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("a"), Value: []byte("1")})
	for name, command := range map[string][]byte{
		"empty":                      {},
		"without flags":              {1},
		"unknown kind":               {200, 0},
		"kind 0":                     {0, 0},
		"caller flag without caller": append([]byte{byte(kindPut), 1}, put[2:]...),
		"put with request ID":        append([]byte{byte(kindPut), flagRequestID}, put[2:]...),
		"truncated":                  put[:len(put)-1],
		"trailing byte":              append(bytes.Clone(put), 0),
		"put of an uploaded value":   {byte(kindPut), 0, bitUploaded, 1, 'k', 0, 1},
		"expiry time 0":              {byte(kindPut), 0, bitTTL | bitExpires, 1, 'k', 0, 1, 0},
		"grant without TTL":          {byte(kindGrant), 0, 2},
		"setting without value":      {byte(kindSettings), 0, settingAutopilot},
		"unknown member op":          append([]byte{byte(kindMembers), 0}, EncodeMembers(nil, MemberChange{Op: 9})...),
		"impossible number of IDs":   {byte(kindKeepAlive), 0, 200},
	} {
		m := newTestMachine(t)
		err := wantCommandError(t, name, func() { m.apply(command) })
		wantEqual(t, name+": entry of the error", err.Index, 2)
		if len(command) > 0 {
			wantEqual(t, name+": kind of the error", err.Kind, command[0])
		}
	}
}

// A command of another version must not be reported as damaged data.
func TestUnknownCommandPanicsWithItsReason(t *testing.T) {
	for name, command := range map[string][]byte{
		"removed setting": {byte(kindSettings), 0, settingRemoved | settingLeaderReads, 1},
		"newer setting":   binary.AppendUvarint([]byte{byte(kindSettings), 0}, settingNewer),
		"newer auth op":   EncodeAuth(nil, &auth.Change{Op: auth.LastOp + 1}),
	} {
		m := newTestMachine(t)
		err := wantCommandError(t, name, func() { m.apply(command) })
		wantEqual(t, name+": reason", err.Reason, errUnknown.Error())
	}
}

// A command that exceeds a limit returns an error. It must not stop the members, although the
// API layer should have rejected it earlier.
func TestExceededLimitIsAnError(t *testing.T) {
	put := func(op kv.Op) []byte {
		op.Kind = kv.OpPut
		return encodeOps(op)
	}
	deep := &kv.Txn{}
	for range MaxDepth {
		deep = &kv.Txn{Success: []kv.Op{{Kind: kv.OpTxn, Txn: deep}}}
	}
	even, many, negative := 4, MaxVoters+2, int64(-1)
	longTime := kv.MaxTTL + time.Second/2
	for name, c := range map[string]struct {
		command []byte
		want    kv.Code
	}{
		"empty key":               {put(kv.Op{}), kv.InvalidArgument},
		"long key":                {put(kv.Op{Key: make([]byte, maxKeyBytes+1)}), kv.InvalidArgument},
		"long TTL of a key":       {put(kv.Op{Key: []byte("a"), TTL: longTime}), kv.OutOfRange},
		"long TTL of a later key": {encodeOps(putOf("a"), kv.Op{Kind: kv.OpPut, Key: []byte("b"), TTL: longTime}), kv.OutOfRange},
		"negative TTL of a lease": {EncodeGrant(nil, 1, -time.Second), kv.OutOfRange},
		"TTL 0 of a lease":        {EncodeGrant(nil, 1, 0), kv.InvalidArgument},
		"negative revision":       {EncodeCompact(nil, -1), kv.InvalidArgument},
		"deep nesting":            {EncodeTxn(nil, deep), kv.InvalidArgument},
		"even number of voters":   {EncodeSettings(nil, SettingsChange{Voters: &even}), kv.InvalidArgument},
		"too many voters":         {EncodeSettings(nil, SettingsChange{Voters: &many}), kv.InvalidArgument},
		"negative history bytes":  {EncodeSettings(nil, SettingsChange{HistoryBytes: &negative}), kv.InvalidArgument},
		"long retention":          {EncodeSettings(nil, SettingsChange{Retention: &longTime}), kv.OutOfRange},
	} {
		m := newTestMachine(t)
		wantCode(t, name, m.apply(c.command), c.want)
		wantEqual(t, name+": settings", m.Settings(), DefaultSettings())
		longestKey := string(make([]byte, maxKeyBytes))
		wantEqual(t, name+": revision of the next put", m.put(longestKey, "").Revision, 2)
	}
}

func TestPositionMustNotDecrease(t *testing.T) {
	for name, at := range map[string]Position{"index": {5, 2, 100, 0}, "term": {6, 1, 100, 0}, "time": {6, 2, 99, 0}} {
		m := newTestMachine(t)
		m.Apply(Position{5, 2, 100, 0}, nil, nil)
		if recovered(func() { m.Apply(at, nil, nil) }) == nil {
			t.Errorf("no panic after a lower %s", name)
		}
	}
	m := newTestMachine(t)
	m.Apply(Position{5, 2, 100, 0}, nil, nil)
	m.Apply(Position{6, 2, 0, 0}, nil, nil)
	wantEqual(t, "time after an entry without a time", m.Status().Time, 100)
}

func TestPutAllocations(t *testing.T) {
	m := newTestMachine(t)
	commands, results := [][]byte{encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("a"), Value: []byte("1")})}, make([]any, 1)
	apply := func(results []any) func() {
		return func() {
			m.index++
			m.Apply(m.position(), commands, results)
		}
	}
	apply(results)()
	if n := testing.AllocsPerRun(1000, apply(results)); n > 1 {
		t.Errorf("allocations of a put with a result: got %v, want at most 1", n)
	}
	if n := testing.AllocsPerRun(1000, apply(nil)); n > 0 {
		t.Errorf("allocations of a put without a result: got %v, want 0", n)
	}
}
