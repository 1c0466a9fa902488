package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/cli/bench"
)

// These constants describe a load in which many watchers receive every change of one key.
const (
	fanoutKey        = "fanout"
	fanoutWatches    = 1000
	fanoutPuts       = 200                   // per round
	fanoutPause      = 10 * time.Millisecond // between two puts
	watchesPerStream = 100
)

// steadyEvents opens the watches, and measures the delivery of their events.
func steadyEvents(ctx context.Context, c *servers) (result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	receivers := make([]*eventCounter, fanoutWatches/watchesPerStream)
	err := bench.ForEach(ctx, len(receivers), len(receivers), func(n int) (err error) {
		receivers[n], err = openCounter(ctx, c, n)
		return err
	})
	if err != nil {
		return result{}, err
	}
	return c.timed(func() (*bench.Result, error) { return fanOut(ctx, c, receivers) })
}

// fanOut writes to the key fanoutKey and waits until each watcher has received every change. Each
// watch event counts as one operation. The latency of an event is measured from the start of the
// put that caused it.
func fanOut(ctx context.Context, c *servers, receivers []*eventCounter) (*bench.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	start := time.Now()
	var all sync.WaitGroup
	errs := make(chan error, len(receivers)+fanoutPuts)
	m := new(bench.Result)
	for _, r := range receivers {
		all.Go(func() { errs <- r.receive(fanoutPuts*watchesPerStream, &m.Latency) })
	}
	for i := range fanoutPuts {
		all.Go(func() {
			time.Sleep(time.Duration(i) * fanoutPause)
			_, err := c.conns[i%len(c.conns)].Put(ctx, fanoutKey, fmt.Sprintf("%-*d", valueBytes, time.Now().UnixNano()))
			errs <- err
		})
	}
	for range cap(errs) {
		select {
		case err := <-errs:
			if err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for events: %w", ctx.Err())
		}
	}
	all.Wait()
	m.Elapsed = time.Since(start)
	return m, nil
}

// eventCounter counts the events of one stream. It does not decode whole responses, because the
// clients share the processors with the servers.
type eventCounter struct {
	stream    grpc.ClientStream
	revisions map[int64]int64 // last revision of each watch
}

// openCounter opens a watch stream on connection n and creates watchesPerStream watches on it.
func openCounter(ctx context.Context, c *servers, n int) (*eventCounter, error) {
	stream, err := openRawWatch(ctx, c.conns[n%len(c.conns)].ActiveConnection())
	if err != nil {
		return nil, err
	}
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(fanoutKey)}}}
	for range watchesPerStream {
		var data []byte
		if err := stream.SendMsg(create); err != nil {
			return nil, err
		}
		if err := stream.RecvMsg(&data); err != nil {
			return nil, err
		}
		var r pb.WatchResponse
		if err := proto.Unmarshal(data, &r); err != nil {
			return nil, err
		}
		if !r.Created || r.Canceled {
			return nil, fmt.Errorf("the server did not create the watch: %v", &r)
		}
	}
	return &eventCounter{stream, map[int64]int64{}}, nil
}

// receive waits for n events and records the latency of each event. It returns an error if an event
// is missing or arrives twice.
func (e *eventCounter) receive(n int, latency *bench.Histogram) error {
	for data := []byte(nil); n > 0; {
		if err := e.stream.RecvMsg(&data); err != nil {
			return err
		}
		var err error
		now, watch := time.Now().UnixNano(), int64(0)
		eachField(data, func(num protowire.Number, value []byte, number uint64) {
			switch num {
			case 2: // WatchResponse.watch_id
				watch = int64(number)
			case 11: // WatchResponse.events
				revision, put := parseEvent(value)
				if last := e.revisions[watch]; last != 0 && revision != last+1 {
					err = fmt.Errorf("watch %d received revision %d after %d", watch, revision, last)
				}
				e.revisions[watch] = revision
				latency.Record(time.Duration(now - put))
				n--
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// parseEvent returns the revision of an encoded watch event, and the time at which the benchmark
// began the put that caused it. The benchmark stores this time, in nanoseconds, at the start of the
// value.
func parseEvent(event []byte) (revision, put int64) {
	eachField(event, func(num protowire.Number, pair []byte, _ uint64) {
		if num != 2 { // Event.kv
			return
		}
		eachField(pair, func(num protowire.Number, value []byte, number uint64) {
			switch num {
			case 3: // KeyValue.mod_revision
				revision = int64(number)
			case 5: // KeyValue.value
				text := string(value[:min(len(value), 19)]) // digits of a time in nanoseconds
				put, _ = strconv.ParseInt(text, 10, 64)     // the benchmark has written this number
			}
		})
	})
	return revision, put
}

// eachField calls f for each field of an encoded message.
func eachField(data []byte, f func(num protowire.Number, value []byte, number uint64)) {
	for len(data) > 0 {
		num, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return
		}
		data = data[n:]
		var value []byte
		var number uint64
		if kind == protowire.BytesType {
			value, n = protowire.ConsumeBytes(data)
		} else {
			number, n = protowire.ConsumeVarint(data) // the messages contain no other types
		}
		if n < 0 {
			return
		}
		f(num, value, number)
		data = data[n:]
	}
}

// openRawWatch opens a watch stream whose responses are not decoded.
func openRawWatch(ctx context.Context, conn *grpc.ClientConn) (grpc.ClientStream, error) {
	return conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, pb.Watch_Watch_FullMethodName,
		grpc.ForceCodecV2(rawCodec{}))
}

// rawCodec is a gRPC codec that encodes requests as usual, but does not decode responses. It copies
// the bytes of a response into a slice that the caller provides.
type rawCodec struct{}

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	data, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	out := v.(*[]byte)
	*out = slices.Grow((*out)[:0], data.Len())[:data.Len()]
	data.CopyTo(*out)
	return nil
}

func (rawCodec) Name() string { return "proto" }
