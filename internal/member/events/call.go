package events

import (
	"cmp"
	"context"
	"net/netip"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Call measures an API call that is in progress. A nil *Call means that no observer needs the
// measurement. Callers allocate the Call on their stack.
type Call struct {
	Timing *replica.Timing // of the proposal; nil if there was none
	// These fields have the same meaning as the fields of [observe.API] with the same names.
	Bytes, Revision      int64
	Keys                 int
	Level                string
	HasTTL, HasCondition bool

	start time.Time
	op    observe.Op
	trace observe.Trace
}

// Begin starts measuring a call and returns c. It returns nil if no observer needs the call.
func (e *Events) Begin(ctx context.Context, c *Call, op observe.Op) *Call {
	if !e.calls.enabled.Load() {
		return nil
	}
	c.op = op
	c.start = e.calls.now()
	if e.calls.traces.Load() {
		c.trace = observe.TraceOf(ctx)
	}
	return c
}

// Measures reports whether calls are measured.
func (e *Events) Measures() bool { return e.calls.enabled.Load() }

// End reports a finished call. c must not be nil.
func (e *Events) End(ctx context.Context, c *Call, err error) { e.EndMany(ctx, c, 1, err) }

// EndMany is like [Events.End] for a batch of n API calls, such as lease renewals. It reports the
// measurements in c once for each call. c must not be nil.
func (e *Events) EndMany(ctx context.Context, c *Call, n int, err error) {
	s := &e.calls
	ev := observe.API{
		Op: c.op, Level: c.Level, Result: resultOf(err), Duration: s.now().Sub(c.start),
		Keys: c.Keys, Bytes: c.Bytes, Revision: c.Revision, HasTTL: c.HasTTL, HasCondition: c.HasCondition, Trace: c.trace,
	}
	if c.Timing != nil {
		p := &ev.Phases
		p.Queued, p.Logged, p.Committed, p.Applied = c.Timing.After(c.start)
		p.Answered = ev.Duration
	}
	for range n {
		if count := s.count.Load(); count != nil {
			(*count)(ev)
		}
		if s.api.Load() || !ev.Trace.IsZero() {
			e.callEnded(ev)
		}
	}
	if err != nil {
		e.Failed(ctx, ev.Op, err)
	}
	if s.slowThreshold > 0 && ev.Duration >= s.slowThreshold {
		e.slow.write(e.log, &ev, s.now())
	}
}

func (e *Events) callEnded(ev observe.API) {
	o := e.Hub.Load()
	ev.Start = time.Now().Add(-ev.Duration)
	if o.API != nil {
		o.API(ev)
	}
	if o.Traced != nil && !ev.Trace.IsZero() {
		o.Traced(ev)
	}
}

// AppendTrace appends the trace of the call, if there is one, to the encoded command cmd. c can be
// nil.
func (c *Call) AppendTrace(cmd []byte) []byte {
	if c == nil || c.trace.IsZero() {
		return cmd
	}
	return machine.AppendTrace(cmd, c.trace.Bytes())
}

func resultOf(err error) string {
	if err == nil {
		return "ok"
	}
	return kv.CodeOf(err).String()
}

// Failed reports err to observers if its cause is a missing permission, an unknown caller or an
// exceeded limit. The parameter op is the API operation that has failed, or 0 if there is none.
func (e *Events) Failed(ctx context.Context, op observe.Op, err error) {
	o := e.Hub.Load()
	if o.Auth == nil && o.Limit == nil {
		return
	}
	user := trust.AuthorName(kv.CallerOf(ctx))
	switch kv.CodeOf(err) {
	case kv.PermissionDenied:
		if o.Auth != nil {
			o.Auth(observe.Auth{Kind: observe.Denied, User: user, Op: op, Address: addressOf(ctx)})
		}
	case kv.Unauthenticated:
		if o.Auth != nil && op != observe.OpAuthenticate { // Login reports these
			o.Auth(observe.Auth{Kind: observe.UnknownCaller, User: user, Op: op, Address: addressOf(ctx)})
		}
	default:
		if limit := limitOf(err); limit != "" && o.Limit != nil {
			o.Limit(observe.Limit{Kind: observe.LimitHit, Limit: limit, Who: user})
		}
	}
}

// ClientOf returns the name and the IP address of the client that sent a request. [kv.CallerUsage]
// describes the format of the name. The name is empty for calls from the program that embeds the
// member.
func ClientOf(ctx context.Context) (name, address string) {
	c := kv.CallerOf(ctx)
	if a := addressOf(ctx); a.IsValid() {
		address = a.String()
	}
	if c != nil {
		name = cmp.Or(trust.AuthorName(c), "address:"+address)
	}
	return name, address
}

func addressOf(ctx context.Context) netip.Addr {
	if a := kv.AuthorOf(ctx); a != nil {
		return a.Address
	}
	return netip.Addr{}
}

// Login reports that a password was checked. err is the result of the check.
func (e *Events) Login(ctx context.Context, user string, err error) {
	f := e.Hub.Load().Auth
	switch {
	case f == nil:
	case err == nil:
		f(observe.Auth{Kind: observe.LoggedIn, User: user, Op: observe.OpAuthenticate, Address: addressOf(ctx)})
	case kv.CodeOf(err) == kv.Unauthenticated:
		f(observe.Auth{Kind: observe.LoginFailed, User: user, Op: observe.OpAuthenticate, Address: addressOf(ctx)})
	}
}

// SetTxn records that the call executes the transaction t. size is the size of its keys and values
// in bytes.
func (c *Call) SetTxn(t *kv.Txn, size int64) {
	c.Bytes = size
	c.Keys = len(t.Success) + len(t.Failure)
	c.HasCondition = len(t.Compare) > 0
	if len(t.Success) > 0 {
		op := &t.Success[0]
		c.HasTTL = op.TTL > 0 || op.Lease != 0
	}
	c.op = opOf(t)
}

// SetRange records that the call was the range read r. keys is the number of returned keys, and
// rev the revision of the result.
func (c *Call) SetRange(r *kv.Range, keys int, rev kv.Revision) {
	if len(r.End) == 0 {
		c.op = observe.OpGet
	}
	c.Level = r.Level.String()
	c.Bytes = int64(len(r.Key) + len(r.End))
	c.Keys = keys
	c.Revision = int64(rev)
}

// SetLinearizable records that the call was a linearizable read. keys is the number of returned
// keys, and rev the revision of the result.
func (c *Call) SetLinearizable(keys int, rev kv.Revision) {
	c.Level = kv.Strong.String()
	c.Keys = keys
	c.Revision = int64(rev)
}

// opOf returns the operation name of a transaction.
func opOf(t *kv.Txn) observe.Op {
	kind := kv.OpKind(0)
	for i := range t.Success {
		if i > 0 && t.Success[i].Kind != kind {
			return observe.OpTxn
		}
		kind = t.Success[i].Kind
	}
	if !onlyReads(t.Failure) {
		return observe.OpTxn
	}
	single := len(t.Success) == 1
	unconditional := len(t.Compare) == 0 && len(t.Failure) == 0
	deletesOneKey := kind == kv.OpDelete && single && len(t.Success[0].End) == 0
	switch {
	case kind == kv.OpPut && single && unconditional:
		return observe.OpPut
	case kind == kv.OpPut && single:
		return observe.OpPutIf
	case kind == kv.OpPut && unconditional:
		return observe.OpPutMany
	case deletesOneKey && unconditional:
		return observe.OpDelete
	case deletesOneKey:
		return observe.OpDeleteIf
	case kind == kv.OpDelete && unconditional:
		return observe.OpDeleteMany
	case kind == kv.OpRange && unconditional:
		return observe.OpGetMany
	}
	return observe.OpTxn
}

func onlyReads(ops []kv.Op) bool {
	for i := range ops {
		if ops[i].Kind != kv.OpRange {
			return false
		}
	}
	return true
}
