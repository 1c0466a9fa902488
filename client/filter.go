package client

import (
	"context"
	"iter"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/kv"
)

// FindResult is the result of [Client.Find].
type FindResult struct {
	// RangeResult contains the matching keys. If More is true, Count is not exact: it exceeds the
	// request's limit, but even more keys may match.
	kv.RangeResult
	// Scanned is the number of keys that were read.
	Scanned int64
	// Skipped is the number of keys whose value could not be evaluated, because it is not a JSON
	// object, or because it is too large.
	Skipped int64
	// Hint describes a probable mistake in the condition that was passed to [Client.Find], such as
	// a misspelled field. It is empty if none was detected.
	Hint string
}

// Find returns the keys in the range r that match a condition such as
//
//	role == "web" && weight > 0
//
// docs/reference/keys.md describes the syntax. The member that receives the request reads the keys
// and returns only those that match; r.Limit is the maximum number of matching keys. If the server
// does not support conditions, the client reads the range and selects the keys itself.
func (c *Client) Find(ctx context.Context, r kv.Range, where string) (FindResult, error) {
	f, err := filter.Compile(where)
	if err != nil {
		return FindResult{}, err
	}
	if err := c.cfg.Limits.CheckRange(&r); err != nil {
		return FindResult{}, err
	}
	if serverKind(c.server.Load()) != etcdServer {
		res, filtered, err := c.find(ctx, &r, where)
		if err != nil || filtered {
			return res, err
		}
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	res, err := filter.Find(ctx, c, r, f)
	return FindResult(res), err
}

// find sends the range request r with the filter expression "where". filtered is false if the
// server ignored the filter.
func (c *Client) find(ctx context.Context, r *kv.Range, where string) (res FindResult, filtered bool, err error) {
	req := fromRange(r)
	extension.Set(req, &extension.ReadRequest{Wanted: true, Level: new(uint64(r.Level)), Where: where})
	send := func(ctx context.Context, conn *connection, opts ...grpc.CallOption) (*pb.RangeResponse, error) {
		return pb.NewKVClient(conn).Range(ctx, req, opts...)
	}
	resp, err := call(ctx, c, readOnly, send)
	if err != nil {
		return FindResult{}, false, err
	}
	x, err := extension.Get[extension.RangeResponse](resp)
	if err != nil || !x.GetFiltered() {
		return FindResult{}, false, err
	}
	return FindResult{
		RangeResult: toRange(r, resp, c.header(resp.Header)), Scanned: int64(x.Scanned), Skipped: int64(x.Skipped), Hint: x.Hint,
	}, true, nil
}

// FilteredWatch selects the changes that [Client.WatchFiltered] yields.
type FilteredWatch struct {
	kv.WatchRequest
	// Where is a condition on values (see [Client.Find]). If it is empty, all keys match.
	Where string
	// If Changed is true, the watch omits puts that do not change the value.
	Changed bool
	// If Initial is true, the watch first yields the keys that currently match, as events with
	// [kv.MatchInitial]. An empty batch follows the last of these events. Initial cannot be
	// combined with a start revision.
	Initial bool
}

// filterProgress is the default time between two progress notifications of [Client.WatchFiltered].
const filterProgress = 10 * time.Second

// WatchFiltered is like [Client.Watch], but yields only changes of keys that match a condition
// before or after the change. The field Match of an event contains the effect: the key starts to
// match, changes, or no longer matches. The member evaluates the condition, so that other changes
// do not use the network. If the server does not support conditions, the client selects the changes
// itself.
//
// By default, the watch yields a progress notification every 10 seconds without changes.
//
// A compaction can delete changes that the watch has not yet received, for example while the
// connection is interrupted. Without Initial, the watch then ends with [kv.ErrCompacted]. With
// Initial, it reads the keys again, yields one event without Prev for each key that differs, and
// continues. For this purpose, the watch stores the names of all matching keys. The same applies if
// the cluster is restored or created again.
func (c *Client) WatchFiltered(ctx context.Context, w FilteredWatch) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		f := &eventFilter{where: w.Where, prev: w.PrevKV, selection: filter.Selection{Changed: w.Changed}}
		if w.Where != "" {
			var err error
			f.selection.Where, err = filter.Compile(w.Where)
			if err != nil {
				yield(kv.WatchBatch{}, err)
				return
			}
		}
		if w.Progress == 0 {
			w.Progress = filterProgress
		}
		if w.Initial {
			c.watchState(ctx, w, f, yield)
			return
		}
		c.watch(ctx, w.WatchRequest, f)(yield)
	}
}

// eventFilter selects the events of a watch. The methods of a nil eventFilter select all events.
type eventFilter struct {
	where     string
	prev      bool // the caller requested the previous state of keys
	selection filter.Selection
	// applied is true if the current server filters the events. Otherwise the client filters them.
	applied bool
}

// setFields adds Concord's extension fields to a watch request. It also sets PrevKv, which the
// client needs to filter events itself if the server ignores the filter.
func (f *eventFilter) setFields(r *pb.WatchCreateRequest) {
	x := &extension.WatchCreateRequest{Wanted: true}
	if f != nil {
		r.PrevKv = true
		x.Where = f.where
		x.Changed = f.selection.Changed
		x.OmitPrev = !f.prev
	}
	extension.Set(r, x)
}

func (f *eventFilter) created(r *pb.WatchResponse) {
	if f != nil {
		x, _ := extension.Get[extension.WatchResponse](r)
		f.applied = x.GetFiltered()
	}
}

// apply filters the events of one revision, unless the server has already filtered them.
func (f *eventFilter) apply(events []kv.Event) []kv.Event {
	if f == nil || f.applied {
		return events
	}
	events = f.selection.Select(events)
	if !f.prev {
		for i := range events {
			events[i].Prev = nil
		}
	}
	return events
}
