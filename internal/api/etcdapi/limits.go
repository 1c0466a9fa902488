package etcdapi

import (
	"context"
)

// CallerLimits limits logins and watches per caller. The context of each call contains
// the caller. All methods are safe for concurrent use.
type CallerLimits interface {
	// StartLogin is called before a password is checked. It may delay or reject the
	// login. The API then calls done with the result: true if the password was right.
	StartLogin(ctx context.Context, user string) (done func(right bool), err error)
	// AddWatch is called before a watch starts. The API calls remove when the watch has
	// ended.
	AddWatch(ctx context.Context) (remove func(), err error)
	// ReserveResult reserves memory for the result of a read. It returns [kv.ErrOverloaded] if there is
	// too little memory now and wait is false. The API calls release after the response was sent.
	ReserveResult(ctx context.Context, bytes int64, wait bool) (release func(), err error)
	// StreamMemory returns the memory limiter for the watches of one call. It does not retain ctx.
	StreamMemory(ctx context.Context) StreamMemory
}

// StreamMemory limits the memory of the watches of one stream. All methods are safe for concurrent use.
type StreamMemory interface {
	// Add adds bytes to the client's memory usage until remove is called. It never blocks, and returns
	// [kv.ErrTooManyWatches] if clients use too much memory.
	Add(bytes int64) (remove func(), err error)
	// ReserveEvents implements [kv.WatchRequest.Reserve].
	ReserveEvents(ctx context.Context, bytes int64) (release func(), err error)
	// AfterDelivery calls the function f as soon as the current response no longer uses memory.
	// Call AfterDelivery after gRPC has sent the response.
	AfterDelivery(f func())
}

// noLimits is a CallerLimits without limits.
type noLimits struct{}

func (noLimits) StartLogin(context.Context, string) (func(bool), error) { return func(bool) {}, nil }

func (noLimits) AddWatch(context.Context) (func(), error) { return func() {}, nil }

func (noLimits) ReserveResult(context.Context, int64, bool) (func(), error) { return func() {}, nil }

func (noLimits) StreamMemory(context.Context) StreamMemory { return noLimits{} }

func (noLimits) Add(int64) (func(), error) { return func() {}, nil }

func (noLimits) ReserveEvents(context.Context, int64) (func(), error) { return func() {}, nil }

func (noLimits) AfterDelivery(f func()) { f() }

// Credentials returns the unverified token of a call, and the name in its verified
// client certificate.
func Credentials(ctx context.Context) (token, certificate string) {
	token, _ = tokenOf(ctx)
	return token, certificateName(ctx)
}

// User returns the authenticated user of a call. It returns "" for anonymous
// callers, and while authentication is off.
func (a *API) User(ctx context.Context) string {
	if a.caps.Auth == nil {
		return ""
	}
	c, err := a.caller(ctx)
	if err != nil {
		return ""
	}
	return c.User
}

// StatusOf returns the gRPC status for an error of package kv.
func StatusOf(err error) error { return toStatus(err) }
