// Package httpcall ends outgoing HTTP calls by closing their connections. A context or a timeout
// of net/http is not enough: the body of a response with status 101 ignores both, and an HTTP/2
// connection that no longer responds is used again for the next call.
package httpcall

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
)

// Do runs call, which must send its requests with the context that it receives, and read their
// responses. If ctx ends first, Do closes the connections of these requests.
func Do(ctx context.Context, call func(context.Context) error) error {
	aborted, abort := context.WithCancel(context.Background())
	stop := context.AfterFunc(ctx, abort)
	err := call(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(got httptrace.GotConnInfo) {
			context.AfterFunc(aborted, func() { _ = got.Conn.Close() })
		},
	}))
	if ctx.Err() == nil {
		stop()
		return err
	}
	if err != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}
