package grpcwire

import (
	"context"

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

// nextMessage is called before the handler receives a request. It waits for the length prefix, and
// returns the size of the message. It returns 0 if the message has arrived, or never will.
func (i *Parser) nextMessage(ctx context.Context, stream uint32) (size int64, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.calls[stream]
	if c == nil {
		return 0, nil
	}
	c.messages.asked++
	if c.messages.arrived >= c.messages.asked {
		c.queues.requests.remove(1)
		i.countQueues(c)
	}
	for ; c != nil && !c.complete && c.messages.arrived < c.messages.asked; c = i.calls[stream] {
		if c.messages.announced == c.messages.asked {
			return c.messageBytes, nil
		}
		if c.messages.changed == nil {
			c.messages.changed = make(chan struct{}, 1)
		}
		if err := i.waitUnlocked(ctx, c.messages.changed); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

func (i *Parser) waitUnlocked(ctx context.Context, changed <-chan struct{}) error {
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
		i.charge(c, -c.memory)
		i.source.Count(i.memory)
	}
}
