package machine

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/concord-kv/concord/kv"
)

// TestDataDriven runs the files in testdata. An apply block is one log entry:
//
//	apply [term=T] [now=MS]
//	COMMAND
//	COMMAND
//	----
//	the result of each command
//
// The commands are:
//
//	put K V [lease=N] [ttl=D] [prev] [ignore-value] [ignore-lease]
//	del K [END] [prev]
//	range K [END] [rev=N] [limit=N] [count-only] [keys-only]
//	txn [id=CLIENT/SEQ] [if COMPARE…] [then { OP ; OP }] [else { OP }]
//	grant N D | keepalive N… | revoke N | compact REV
//	expire term=T [lease=N/GENERATION]… [key=K/REV]…
//
// COMPARE is TARGET(K[,END])RELATION VALUE without spaces.
//
// The other blocks are:
//
//	state              prints all keys
//	ttl                prints all leases
//	expired now=MS     prints the leases and keys that have expired at this time
//	maintain           removes compacted history from memory
//	restore            replaces the machine by one that restored its snapshot
func TestDataDriven(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		s := &script{m: New(Options{}), index: 1, term: 1, now: 1}
		defer func() { s.m.Close() }()
		s.m.Bootstrap(1, []kv.Member{{ID: 1}})
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			return s.run(t, d)
		})
	})
}

type script struct {
	m           *Machine
	index, term uint64
	now         int64
}

func (s *script) run(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "apply":
		return s.apply(t, d)
	case "restore":
		s.m = restored(t, s.m)
	case "maintain":
		for s.m.Maintain() {
		}
	case "state":
		return s.showState(t)
	case "ttl":
		return s.showLeases(t)
	case "expired":
		var now int64
		d.ScanArgs(t, "now", &now)
		leases, keys, more := s.m.Expired(kv.Time(now), 100)
		out := fmt.Sprintf("more=%v", more)
		for _, l := range leases {
			out += fmt.Sprintf(" lease=%d/%d", l.ID, l.Generation)
		}
		for _, k := range keys {
			out += fmt.Sprintf(" key=%s/%d", k.Key, k.ModRevision)
		}
		return out
	default:
		d.Fatalf(t, "unknown block %q", d.Cmd)
	}
	return ""
}

func (s *script) showState(t *testing.T) string {
	v := s.m.View()
	defer v.Close()
	res, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}})
	if err != nil {
		t.Fatal(err)
	}
	out := fmt.Sprintf("rev=%d compacted=%d time=%d\n", res.Revision, v.CompactRevision(), res.Time)
	for _, k := range res.KVs {
		out += showKey(k) + "\n"
	}
	return out
}

func (s *script) showLeases(t *testing.T) string {
	v := s.m.View()
	defer v.Close()
	leases, err := v.Leases()
	if err != nil {
		t.Fatal(err)
	}
	out := ""
	for _, id := range leases.IDs {
		l, err := v.TimeToLive(id, true)
		if err != nil {
			t.Fatal(err)
		}
		out += fmt.Sprintf("lease=%d ttl=%v left=%v keys=%s\n", l.ID, l.TTL, l.Left, l.Keys)
	}
	return out
}

func (s *script) apply(t *testing.T, d *datadriven.TestData) string {
	d.MaybeScanArgs(t, "term", &s.term)
	d.MaybeScanArgs(t, "now", &s.now)
	s.index++
	var commands [][]byte
	for line := range strings.Lines(d.Input) {
		commands = append(commands, parseCommand(t, strings.Fields(line)))
	}
	results := make([]any, len(commands))
	s.m.Apply(Position{s.index, s.term, s.now, 0}, commands, results)
	out := ""
	for _, r := range results {
		out += showResult(r) + "\n"
	}
	return out
}

// restored returns a machine that restored a snapshot of m, and closes m.
func restored(t testing.TB, m *Machine) *Machine {
	t.Helper()
	next := New(Options{LoadGoroutines: 2})
	if err := next.Restore(bytes.NewReader(snapshotOf(t, m))); err != nil {
		t.Fatal(err)
	}
	wantIndex, wantHash := m.Hash()
	if index, hash := next.Hash(); index != wantIndex || hash != wantHash {
		t.Fatalf("restored index %d, hash %x; want index %d, hash %x", index, hash, wantIndex, wantHash)
	}
	m.Close()
	return next
}

// snapshotOf returns the written snapshot of m.
func snapshotOf(t testing.TB, m *Machine) []byte {
	t.Helper()
	var buf bytes.Buffer
	write, release := m.Snapshot()
	defer release()
	if err := write(&buf); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func parseCommand(t testing.TB, f []string) []byte {
	switch name, args := f[0], f[1:]; name {
	case "grant":
		return EncodeGrant(nil, kv.LeaseID(parseInt(t, args[0])), parseDuration(t, args[1]))
	case "keepalive":
		var ids []kv.LeaseID
		for _, a := range args {
			ids = append(ids, kv.LeaseID(parseInt(t, a)))
		}
		return EncodeKeepAlive(nil, ids...)
	case "revoke":
		return EncodeRevoke(nil, kv.LeaseID(parseInt(t, args[0])))
	case "compact":
		return EncodeCompact(nil, kv.Revision(parseInt(t, args[0])))
	case "expire":
		return parseExpire(t, args)
	case "txn":
		p := parser{t: t, in: args}
		return EncodeTxn(nil, p.txn())
	default:
		p := parser{t: t, in: f}
		return EncodeTxn(nil, &kv.Txn{Success: []kv.Op{p.op()}})
	}
}

func parseInt(t testing.TB, s string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func parseDuration(t testing.TB, s string) time.Duration {
	t.Helper()
	d, err := time.ParseDuration(s)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func parseExpire(t testing.TB, args []string) []byte {
	var term kv.Term
	var leases []ExpiredLease
	var keys []ExpiredKey
	for _, a := range args {
		name, value, _ := strings.Cut(a, "=")
		id, version, _ := strings.Cut(value, "/")
		switch name {
		case "term":
			term = kv.Term(parseInt(t, value))
		case "lease":
			leases = append(leases, ExpiredLease{kv.LeaseID(parseInt(t, id)), uint64(parseInt(t, version))})
		case "key":
			keys = append(keys, ExpiredKey{[]byte(id), kv.Revision(parseInt(t, version))})
		default:
			t.Fatalf("unknown argument %q", a)
		}
	}
	return EncodeExpire(nil, term, leases, keys)
}

// parser parses operations from words.
type parser struct {
	t  testing.TB
	in []string
}

func (p *parser) peek() string {
	if len(p.in) == 0 {
		return ""
	}
	return p.in[0]
}

func (p *parser) next() string {
	s := p.peek()
	if s != "" {
		p.in = p.in[1:]
	}
	return s
}

func (p *parser) txn() *kv.Txn {
	t := &kv.Txn{}
	if id, ok := strings.CutPrefix(p.peek(), "id="); ok {
		p.next()
		client, seq, _ := strings.Cut(id, "/")
		copy(t.ID.Client[:], client)
		t.ID.Seq = uint64(parseInt(p.t, seq))
	}
	if p.peek() == "if" {
		p.next()
		for p.peek() != "" && p.peek() != "then" && p.peek() != "else" {
			t.Compare = append(t.Compare, p.compare(p.next()))
		}
	}
	for _, branch := range []struct {
		name string
		ops  *[]kv.Op
	}{{"then", &t.Success}, {"else", &t.Failure}} {
		if p.peek() == branch.name {
			p.next()
			p.next() // {
			for p.peek() != "}" {
				*branch.ops = append(*branch.ops, p.op())
				if p.peek() == ";" {
					p.next()
				}
			}
			p.next()
		}
	}
	return t
}

func (p *parser) compare(s string) kv.Compare {
	opening, closing := strings.Index(s, "("), strings.Index(s, ")")
	if opening < 0 || closing < opening {
		p.t.Fatalf("invalid comparison %q", s)
	}
	targets := []string{"version", "create", "mod", "value", "lease"}
	c := kv.Compare{Target: kv.CompareTarget(slices.Index(targets, s[:opening]))}
	key, end, _ := strings.Cut(s[opening+1:closing], ",")
	c.Key, c.End = []byte(key), []byte(end)
	rest := s[closing+1:]
	for i, r := range []string{"=", ">", "<", "!="} {
		if value, ok := strings.CutPrefix(rest, r); ok {
			c.Relation = kv.Relation(i)
			if c.Target == kv.CompareValue {
				c.Value = []byte(value)
			} else {
				c.Number = parseInt(p.t, value)
			}
		}
	}
	return c
}

func (p *parser) op() kv.Op {
	name := p.next()
	if name == "txn" {
		return kv.Op{Kind: kv.OpTxn, Txn: p.txn()}
	}
	op, r := kv.Op{}, kv.Range{}
	var args []string
	for p.peek() != "" && p.peek() != ";" && p.peek() != "}" {
		a := p.next()
		option, value, _ := strings.Cut(a, "=")
		switch option {
		case "lease":
			op.Lease = kv.LeaseID(parseInt(p.t, value))
		case "ttl":
			op.TTL = parseDuration(p.t, value)
		case "prev":
			op.PrevKV = true
		case "ignore-value":
			op.IgnoreValue = true
		case "ignore-lease":
			op.IgnoreLease = true
		case "rev":
			r.Revision = kv.Revision(parseInt(p.t, value))
		case "limit":
			r.Limit = parseInt(p.t, value)
		case "count-only":
			r.CountOnly = true
		case "keys-only":
			r.KeysOnly = true
		default:
			args = append(args, a)
		}
	}
	op.Key = []byte(args[0])
	if len(args) > 1 && name != "put" {
		op.End = []byte(args[1])
	}
	switch name {
	case "put":
		op.Kind = kv.OpPut
		if len(args) > 1 {
			op.Value = []byte(args[1])
		}
	case "del":
		op.Kind = kv.OpDelete
	case "range":
		r.Key, r.End = op.Key, op.End
		op = kv.Op{Kind: kv.OpRange, Range: &r}
	default:
		p.t.Fatalf("unknown operation %q", name)
	}
	return op
}

func showKey(k kv.KeyValue) string {
	s := fmt.Sprintf("%s=%s create=%d mod=%d version=%d", k.Key, k.Value, k.CreateRevision, k.ModRevision, k.Version)
	if k.Lease != 0 {
		s += fmt.Sprintf(" lease=%d", int64(k.Lease))
	}
	if k.Expires != 0 {
		s += fmt.Sprintf(" expires=%d", k.Expires)
	}
	return s
}

func showKeys(keys []kv.KeyValue) string {
	var s []string
	for _, k := range keys {
		s = append(s, showKey(k))
	}
	return "[" + strings.Join(s, ", ") + "]"
}

func showResult(result any) string {
	switch r := result.(type) {
	case error:
		return "error: " + r.Error()
	case *kv.TxnResult:
		return fmt.Sprintf("rev=%d%s", r.Revision, showTxn(r))
	case *kv.LeaseResult:
		return fmt.Sprintf("rev=%d lease=%d ttl=%v left=%v", r.Revision, int64(r.ID), r.TTL, r.Left)
	case []kv.LeaseResult:
		var s []string
		for i := range r {
			s = append(s, fmt.Sprintf("lease=%d ttl=%v", int64(r[i].ID), r[i].TTL))
		}
		return strings.Join(s, "; ")
	case *kv.Header:
		return fmt.Sprintf("rev=%d", r.Revision)
	}
	return fmt.Sprintf("unknown result type %T", result)
}

func showTxn(r *kv.TxnResult) string {
	s := ""
	if !r.Succeeded {
		s = " failed"
	}
	for _, op := range r.Ops {
		s += " " + op.Kind.String()
		if op.Kind == kv.OpDelete {
			s += fmt.Sprintf(" %d", op.Deleted)
		}
		if len(op.Prev) > 0 {
			s += showKeys(op.Prev)
		}
		switch op.Kind {
		case kv.OpRange:
			s += fmt.Sprintf("@%d %d%s", op.Range.Revision, op.Range.Count, showKeys(op.Range.KVs))
		case kv.OpTxn:
			s += fmt.Sprintf("@%d{%s }", op.Txn.Revision, showTxn(op.Txn))
		}
	}
	return s
}
