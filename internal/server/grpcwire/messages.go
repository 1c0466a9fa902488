package grpcwire

import (
	"context"
	"time"

	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/server/limits"
)

// messageCounts counts the requests of one call. Parser.mu guards the fields.
type messageCounts struct {
	announced int64 // their length prefix has arrived
	arrived   int64 // completely
	asked     int64 // the handler has received them, or waits for them
	// changed wakes the handler. It is nil until the handler has to wait.
	changed chan struct{}
}

func (m *messageCounts) wake() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// announcement describes a message that has not arrived completely.
type announcement struct {
	size     int64
	arriving *limits.Source // nil if the message cannot be refused by itself
}

// nextMessage is called before the handler receives a request. It waits for the length prefix. The
// result is empty if the message has arrived, or never will.
func (i *Parser) nextMessage(ctx context.Context, stream uint32) (announcement, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.calls[stream]
	if c == nil {
		return announcement{}, nil
	}
	c.messages.asked++
	if c.messages.arrived >= c.messages.asked {
		c.queues.requests.remove(1)
		i.countQueues(c)
	}
	for ; c != nil && !c.complete && c.messages.arrived < c.messages.asked; c = i.calls[stream] {
		if c.messages.announced == c.messages.asked {
			return announcement{size: c.messageBytes, arriving: c.arriving}, nil
		}
		if err := i.waitUnlocked(ctx, c); err != nil {
			return announcement{}, err
		}
	}
	return announcement{}, nil
}

// endGrace is how long a finished call waits until its client ends the stream. Before that end,
// gRPC would reset the stream after the status, which some proxies report as a failure.
const endGrace = time.Second

// awaitEnd is called when the handler of a call with one request has returned. It reports whether
// the client has ended the stream after that request.
func (i *Parser) awaitEnd(ctx context.Context, stream uint32) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.calls[stream]
	if c == nil {
		return false
	}
	c.responded = true
	if !c.complete {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, endGrace)
		defer cancel()
	}
	for ; c != nil && c.messages.isSingle() && c.prefixRead == 0; c = i.calls[stream] {
		if c.complete {
			return true
		}
		if i.waitUnlocked(ctx, c) != nil {
			break
		}
	}
	return false
}

func (m *messageCounts) isSingle() bool { return m.announced == 1 && m.arrived == 1 && m.asked == 1 }

// waitUnlocked waits for news of c. The call can end meanwhile, so the caller must look it up
// again.
func (i *Parser) waitUnlocked(ctx context.Context, c *pendingCall) error {
	if c.messages.changed == nil {
		c.messages.changed = make(chan struct{}, 1)
	}
	changed := c.messages.changed
	i.mu.Unlock()
	defer i.mu.Lock()
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// setReservation records that r covers the message that is arriving on a stream. The message then
// no longer counts as an incomplete one. The caller still owns r.
func (i *Parser) setReservation(stream uint32, r *limits.Reservation) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.calls[stream]; c != nil && c.messages.arrived < c.messages.asked {
		c.reservation = r
		i.discharge(c)
		i.source.Count(i.memory)
	} else {
		r.Transferred()
	}
}
