package writepath

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// commandBuffers contains buffers for encoding commands. A buffer can be reused after a proposal,
// because the replica copies each command.
var commandBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxPooledBuffer = 256 << 10

// Options are the optional arguments of [Path.Propose].
type Options struct {
	// Call records the timing of an API call.
	Call *events.Call
	// Delay is how long the command may wait for others in order to share a log entry with them.
	Delay time.Duration
	// Except names the checks that the proposal skips.
	Except Exception
}

// Propose checks a command, appends it to the Raft log, and returns its result after this member
// has applied it. encode appends the command to a buffer, which it must not keep.
func (p *Path) Propose(ctx context.Context, o Options, encode func([]byte) []byte) (any, error) {
	if err := p.checkConflict(o.Except); err != nil {
		return nil, err
	}
	if err := p.checkLevel(ctx, o.Except); err != nil {
		return nil, err
	}
	buf := commandBuffers.Get().(*[]byte)
	cmd := p.appendTrailers(ctx, o.Call, encode((*buf)[:0]))
	result, err := p.submit(ctx, o, cmd)
	if cap(cmd) <= maxPooledBuffer {
		*buf = cmd
		commandBuffers.Put(buf)
	}
	return result, err
}

func (p *Path) submit(ctx context.Context, o Options, cmd []byte) (any, error) {
	if err := p.checkCommand(cmd, o.Except); err != nil {
		return nil, err
	}
	result, timing, err := p.replica.ProposeTimed(ctx, cmd, o.Delay)
	if o.Call != nil {
		o.Call.Timing = timing
	}
	if err != nil {
		return nil, MapError(err)
	}
	return p.checkResult(result, o.Except)
}

// Write is [Path.Propose] with all checks, for a command whose result is a header.
func (p *Path) Write(ctx context.Context, encode func([]byte) []byte) (kv.Header, error) {
	return headerResult(p.Propose(ctx, Options{}, encode))
}

// WriteInCall is like [Path.Write], and records the timing in c, which can be nil.
func (p *Path) WriteInCall(ctx context.Context, c *events.Call, encode func([]byte) []byte) (kv.Header, error) {
	return headerResult(p.Propose(ctx, Options{Call: c}, encode))
}

// WriteInTerm is like [Path.Write], but fails unless this member is the leader in the given term.
func (p *Path) WriteInTerm(ctx context.Context, term kv.Term, encode func([]byte) []byte) (kv.Header, error) {
	return headerResult(p.submitInTerm(ctx, term, p.appendTrailers(ctx, nil, encode(nil)), 0))
}

// WriteObserved is like [Path.Write], and reports the operation to the observers.
func (p *Path) WriteObserved(ctx context.Context, op observe.Op, encode func([]byte) []byte) (kv.Header, error) {
	c := p.host.Events.Begin(ctx, new(events.Call), op)
	h, err := p.WriteInCall(ctx, c, encode)
	if c != nil {
		c.Revision = int64(h.Revision)
		p.host.Events.End(ctx, c, err)
	}
	return h, err
}

func headerResult(result any, err error) (kv.Header, error) {
	if err != nil {
		return kv.Header{}, err
	}
	if h, ok := result.(*kv.Header); ok {
		return *h, nil
	}
	return kv.Header{}, UnexpectedResult(result)
}

// ProposeAsLeader is like [Path.Propose], but fails unless this member is the leader in the given
// term. The history attributes the command to the cluster itself.
func (p *Path) ProposeAsLeader(ctx context.Context, term kv.Term, cmd []byte, except Exception) (any, error) {
	return p.submitInTerm(ctx, term, p.host.Machine.AppendAuthor(slices.Clone(cmd), &clusterAuthor), except)
}

func (p *Path) submitInTerm(ctx context.Context, term kv.Term, cmd []byte, except Exception) (any, error) {
	if err := p.checkLevel(ctx, except); err != nil {
		return nil, err
	}
	if err := cmp.Or(p.checkConflict(except), p.checkCommand(cmd, except)); err != nil {
		return nil, err
	}
	result, err := p.replica.ProposeAsLeader(ctx, uint64(term), cmd)
	if err != nil {
		return nil, MapError(err)
	}
	return p.checkResult(result, except)
}

// ProposeConfChange checks and proposes a change of the members. Errors of package replica are
// returned unchanged, so that the caller can tell which are temporary; see [MapError].
func (p *Path) ProposeConfChange(ctx context.Context, conf replica.ConfChange, except Exception) error {
	if err := p.checkLevel(ctx, except); err != nil {
		return err
	}
	if err := cmp.Or(p.checkConflict(except), p.checkQuarantine(except), p.checkResources(except)); err != nil {
		return err
	}
	result, err := p.replica.ProposeConfChange(ctx, conf)
	if err != nil {
		return err
	}
	_, err = p.checkResult(result, except)
	return err
}
