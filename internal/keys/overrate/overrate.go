// Package overrate marks a request that a rate limit has rejected, but that must leave a record.
//
// The server counts the rejection, and passes the request on with the mark. Its handler must not
// execute it: the handler writes the record, and returns the error of the mark.
package overrate

import "context"

type key struct{}

// Mark returns a context for a request that a rate limit has rejected with err.
func Mark(ctx context.Context, err error) context.Context { return context.WithValue(ctx, key{}, err) }

// Rejection returns the error that [Mark] has added to ctx, or nil.
func Rejection(ctx context.Context) error {
	err, _ := ctx.Value(key{}).(error)
	return err
}
