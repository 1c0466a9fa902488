// Package peercall lets the components of a member send requests to other members.
package peercall

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/kv"
)

// MinUnit is the time that even a near member gets for a response, because it may be busy.
const MinUnit = time.Second

// Unit returns the duration from which all timeouts of requests between members are derived. It is
// the election timeout, but at least MinUnit.
func Unit(electionTimeout time.Duration) time.Duration { return max(MinUnit, electionTimeout) }

// Timeout returns the timeout for a request whose receiver must wait for the Raft log before it can
// respond.
func Timeout(electionTimeout time.Duration) time.Duration { return 5 * Unit(electionTimeout) }

// Client sends requests to other members. A request is a JSON object. The name of the object's
// first field identifies the type of the request.
type Client struct {
	// Addrs returns the addresses at which a member may be reachable.
	Addrs func(kv.Member) []string
	// Limit returns the timeout for a request that the given member can answer from its memory,
	// without waiting for the Raft log.
	Limit func(kv.MemberID) time.Duration
	// Call sends a request to one address. It is nil for a member without peers.
	Call func(ctx context.Context, addr string, request, response any) error
}

// ErrNoResponse means that a request has reached its time limit.
var ErrNoResponse = errors.New("no response")

var errNoAddr = errors.New("the member has no known address")

// Member sends a request to all addresses of m at once, because some may be outdated. It returns
// the first response that really comes from m. The callback must extract the sender's member ID
// from a response.
func Member[Response any](
	ctx context.Context, c Client, m kv.Member, request any, member func(*Response) kv.MemberID,
) (*Response, error) {
	addrs := c.Addrs(m)
	if len(addrs) == 0 || c.Call == nil {
		return nil, errNoAddr
	}
	limit := c.Limit(m.ID)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type result struct {
		response *Response
		err      error
	}
	results := make(chan result, len(addrs))
	for _, addr := range addrs {
		go func() {
			response := new(Response)
			err := c.Call(ctx, addr, request, response)
			switch from := member(response); {
			case errors.Is(err, context.DeadlineExceeded):
				err = fmt.Errorf("%w from %s within %v", ErrNoResponse, addr, limit.Round(100*time.Millisecond))
			case err != nil:
			case from == 0:
				err = kv.Errorf(kv.Unsupported, "the member runs a version that does not support this request; run the same version on all members")
			case from != m.ID:
				err = kv.Errorf(kv.FailedPrecondition, "address %s belongs to member %v", addr, from)
			}
			results <- result{response: response, err: err}
		}()
	}
	var errs []error
	for range addrs {
		r := <-results
		if r.err == nil {
			return r.response, nil
		}
		errs = append(errs, r.err)
	}
	return nil, errors.Join(errs...)
}
