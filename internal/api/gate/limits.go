package gate

import (
	"context"
	"math"
)

// CallerLimits limits the logins, watches and results of each client. All
// methods are safe for concurrent use.
type CallerLimits interface {
	// StartLogin is called before a password is checked. It may delay or reject the
	// login. The gate then calls done exactly once, with false if the password was wrong.
	// Other logins can wait for that call. The password serves only to recognize a repetition.
	StartLogin(ctx context.Context, from Origin, user, password string) (done func(right bool), err error)
	// AddWatch is called before a watch starts. The API calls remove when the watch has
	// ended.
	AddWatch(ctx context.Context, c Client) (remove func(), err error)
	// ReserveResult reserves memory for the result of a read. It returns [kv.ErrOverloaded] if
	// there is too little memory now and wait is false. The API calls release after the response
	// was sent; see [StreamMemory.AfterDelivery].
	ReserveResult(ctx context.Context, from Origin, bytes int64, wait bool) (release func(), err error)
	// AnnounceResult records, until end is called, that a call waits behind others that need memory
	// for their results. A client that keeps this memory for too long then loses its connection.
	// isShort reports whether a call waits for this memory now.
	AnnounceResult(from Origin) (isShort bool, end func())
	// LargestResult returns the most bytes that ReserveResult accepts now.
	LargestResult(from Origin) int64
	// Failed records an error that affects only a part of a request, such as one watch of a stream.
	Failed(Client, error)
	// StreamMemory returns the memory limiter for the watches of one stream.
	StreamMemory(from Origin) StreamMemory
}

// StreamMemory limits the memory of the watches of one stream. All methods are safe for concurrent
// use.
type StreamMemory interface {
	// Add adds bytes to the client's memory usage until remove is called. It never blocks, and
	// returns [kv.ErrTooManyWatches] if clients use too much memory.
	Add(bytes int64) (remove func(), err error)
	// ReserveEvents waits until there is memory for events; see [kv.WatchRequest.Reserve].
	ReserveEvents(ctx context.Context, bytes int64) (release func(), err error)
	// AfterDelivery calls f as soon as the current response is no longer in memory. Call it after
	// gRPC has sent the response. With the JSON gateway, the response stays in memory until the
	// gateway has forwarded it to the HTTP client.
	AfterDelivery(f func())
}

// NoLimits is a CallerLimits without limits.
type NoLimits struct{}

func (NoLimits) StartLogin(context.Context, Origin, string, string) (func(bool), error) {
	return func(bool) {}, nil
}

func (NoLimits) AddWatch(context.Context, Client) (func(), error) { return func() {}, nil }

func (NoLimits) AnnounceResult(Origin) (bool, func()) { return false, func() {} }

func (NoLimits) ReserveResult(context.Context, Origin, int64, bool) (func(), error) {
	return func() {}, nil
}

func (NoLimits) LargestResult(Origin) int64 { return math.MaxInt64 }

func (NoLimits) Failed(Client, error) {}

func (NoLimits) StreamMemory(Origin) StreamMemory { return NoLimits{} }

func (NoLimits) Add(int64) (func(), error) { return func() {}, nil }

func (NoLimits) ReserveEvents(context.Context, int64) (func(), error) { return func() {}, nil }

func (NoLimits) AfterDelivery(f func()) { f() }
