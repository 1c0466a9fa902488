package httpapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// View describes an HTTP response whose body is computed from all keys under a prefix.
type View struct {
	Prefix string
	// Read computes the body of the response from the current keys. The body must not be empty.
	Read func(context.Context) ([]byte, error)
	// Level is the consistency level with which the function Read reads the keys. Unless Level is
	// [kv.Eventual], the event stream ends if the cluster has no leader.
	Level kv.ReadLevel
	// Delay is the minimum time that an event stream waits after a change of the keys before it
	// calls Read again.
	Delay time.Duration
}

// WantsStream reports whether the client asks for an event stream instead of a single response,
// either with the parameter "watch" or with the header Accept.
func (r *Request) WantsStream() (bool, error) {
	wanted := r.Params.Flag("watch") || AcceptsEvents(r.Request)
	if !wanted && r.Params.Has("heartbeat") {
		return false, Invalid(`the parameter "heartbeat" needs "watch"`, "add watch, or remove heartbeat")
	}
	return wanted, r.Params.Err()
}

// StreamView starts an event stream that sends the result of v.Read, first at once and then
// whenever this result has changed. It returns when the stream has ended.
func (r *Request) StreamView(w http.ResponseWriter, v View) error {
	return r.StreamStates(w, v.Level, func(ctx context.Context, send func([]byte) error) error { return v.follow(ctx, r, send) })
}

// StreamStates responds with an event stream of the states that follow passes to send, except for
// a state that equals the previous one. It returns when the stream has ended. Unless level is
// [kv.Eventual], the stream ends if the cluster has no leader.
func (r *Request) StreamStates(
	w http.ResponseWriter, level kv.ReadLevel, follow func(_ context.Context, send func([]byte) error) error,
) error {
	stream, err := r.NewStream(Hooks{Memory: waiterBytes + int64(len(r.URL.RawQuery))})
	if err != nil {
		return err
	}
	defer stream.Close()
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	if level != kv.Eventual {
		defer r.Member.RequireLeader(cancel)()
	}
	r.Member.KeepLogin(ctx, r.Request)
	var sent [sha256.Size]byte
	err = follow(ctx, func(data []byte) error {
		if !stream.started() {
			if err := stream.Start(w); err != nil {
				return err
			}
		}
		if sum := sha256.Sum256(data); sum != sent {
			sent = sum
			return stream.SendData(data)
		}
		return nil
	})
	err = cmp.Or(context.Cause(ctx), err)
	if !stream.started() {
		return err
	}
	stream.Fail(err)
	return nil
}

// Rest returns how long a follower of keys pauses after work that it began at the given time. The
// pause limits the CPU time for a large response whose keys change often.
func Rest(began time.Time) time.Duration { return min(time.Second, 4*time.Since(began)) }

// follow sends the result of v.Read now, and again whenever keys under v.Prefix change. It runs
// until an error occurs.
func (v *View) follow(ctx context.Context, r *Request, send func([]byte) error) error {
	s := r.Store
	for {
		began := time.Now()
		var data []byte
		var rev kv.Revision
		err := r.Collect(ctx, func(ctx context.Context) (err error) {
			data, rev, err = v.read(ctx, s)
			return err
		})
		rested := time.Now().Add(Rest(began))
		if err == nil {
			err = send(data)
		}
		s.Release()
		if err == nil {
			err = v.waitChange(ctx, s, rev)
		}
		if err != nil && !errors.Is(err, kv.ErrCompacted) {
			return err
		}
		if !retry.Sleep(ctx, max(v.Delay, time.Until(rested))) {
			return context.Cause(ctx)
		}
	}
}

// read returns the result of v.Read, and a revision. The result reflects at least all changes up to
// this revision.
func (v *View) read(ctx context.Context, s kv.KV) ([]byte, kv.Revision, error) {
	res, err := s.Range(ctx, kv.Range{Key: []byte(v.Prefix), KeysOnly: true, Level: kv.Eventual})
	if err != nil {
		return nil, 0, err
	}
	data, err := v.Read(ctx)
	return data, res.Revision, err
}

func (v *View) waitChange(ctx context.Context, s kv.Watcher, after kv.Revision) error {
	prefix := []byte(v.Prefix)
	for batch, err := range s.Watch(ctx, kv.WatchRequest{Key: prefix, End: kv.Prefix(prefix), Start: after + 1}) {
		if err != nil || len(batch.Events) > 0 {
			return err
		}
	}
	return kv.ErrClosed
}
