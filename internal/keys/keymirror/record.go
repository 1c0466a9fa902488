package keymirror

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Record lists the keys and prefixes that were read through a [Snapshot], with the results. Package
// lastgood stores it as JSON.
type Record struct {
	Cluster  kv.ClusterID
	Revision kv.Revision
	Time     time.Time // just before the first read
	Reads    []Read
}

// Read is the result for one key or prefix.
type Read struct {
	Key    []byte
	Prefix bool
	// Denied is true if the caller had no permission for this read. A configuration template then
	// tries the key again without its leading slash.
	Denied bool
	Keys   []kv.KeyValue
}

// Record returns the reads so far, in any order.
func (s *Snapshot) Record() Record {
	r := Record{Cluster: s.cluster, Revision: s.revision, Time: s.started}
	for sp, keys := range s.spans { // the order has no effect
		r.Reads = append(r.Reads, Read{Key: []byte(sp.key), Prefix: sp.prefix, Keys: keys})
	}
	for sp := range s.denied { // the order has no effect
		r.Reads = append(r.Reads, Read{Key: []byte(sp.key), Prefix: sp.prefix, Denied: true})
	}
	return r
}

// Replay returns a snapshot that answers reads from the recorded results. A read of keys that were
// not recorded fails, because it is unknown whether they existed.
func (r *Record) Replay() *Snapshot {
	s := NewSnapshot(pager.ReaderFunc(func(_ context.Context, keys kv.Range) (kv.RangeResult, error) {
		return kv.RangeResult{}, fmt.Errorf("%q was not saved", keys.Key)
	}))
	s.cluster, s.revision, s.started = r.Cluster, r.Revision, r.Time
	for _, read := range r.Reads {
		if sp := (span{string(read.Key), read.Prefix}); read.Denied {
			s.denied[sp] = kv.ErrPermissionDenied
		} else {
			s.add(sp, read.Keys)
		}
	}
	return s
}

// Repeat runs the reads recorded in r again, except those that were denied. It returns the ID of
// the cluster that has responded (0 if none), and the first error.
func (r *Record) Repeat(ctx context.Context, source pager.Reader) (kv.ClusterID, error) {
	s := NewSnapshot(source)
	for _, read := range r.Reads {
		if read.Denied {
			continue
		}
		if _, err := s.read(ctx, span{string(read.Key), read.Prefix}); err != nil {
			return s.cluster, err
		}
	}
	return s.cluster, nil
}
