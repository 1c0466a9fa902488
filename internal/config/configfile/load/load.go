package load

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Request describes an import.
type Request struct {
	// Prefix is added to all keys.
	Prefix string
	// If IgnoreLeases is true, keys that have a lease in the input are imported as permanent keys,
	// without the lease.
	IgnoreLeases bool
	// Skip, if not nil, selects puts that are omitted.
	Skip func(context.Context, *kv.Op) bool
	// ID identifies the input, see [Check]. The progress of the import is stored under this ID.
	// Without an ID, an interrupted import cannot continue.
	ID string
	// Progress, if not nil, receives one byte for each input line that was written to the store.
	Progress io.Writer
}

// Summary counts the lines of an import.
type Summary struct {
	// Lines is the number of all input lines. Written is the number of lines that this import has
	// written. The field Continued is the number of lines that an earlier, interrupted import
	// wrote.
	Lines, Written, Continued int64
	// Reserved is the number of lines that were ignored, because their key starts with
	// [kv.ReservedPrefix].
	Reserved int64
	// Skipped is the number of input lines that were not imported because of [Request.Skip].
	Skipped int64
	// Flagged counts the keys of a Consul export that had flags. The import writes these keys
	// without their flags.
	Flagged int64
}

// Check validates the whole input. It returns the number of lines, and a hash that identifies the
// input in a [Request]. An invalid line causes a [LineError].
func Check(ctx context.Context, r io.Reader, prefix string) (lines int64, id string, err error) {
	hash := sha256.New()
	fmt.Fprintf(hash, "%d %q ", lanes, prefix)
	s := newScanner(io.TeeReader(r, hash))
	for ; ; lines++ {
		_, err := s.next()
		if errors.Is(err, io.EOF) {
			return lines, hex.EncodeToString(hash.Sum(nil)[:12]), nil
		}
		if err == nil && lines%1000 == 0 {
			err = ctx.Err()
		}
		if err != nil {
			return lines, "", err
		}
	}
}

// lanes is the number of goroutines that write the input lines to the store. All lines for one key
// go to the same goroutine, so that the last line wins.
const lanes = 16

// Limits of one transaction. They are below the limits of etcd (128 operations and 1.5 MiB), so
// every server accepts the transaction. A value that is larger than batchBytes is written in a
// separate transaction.
const (
	batchOps   = 100
	batchBytes = 1 << 20
	// batchLines is the maximum number of input lines per transaction. batchOps does not limit the
	// lines, because several lines with the same key become a single put.
	batchLines = 1000
)

// item is one input line, or one element of a JSON list, together with the put that imports it.
type item struct {
	number  int // increases with each item
	line    int
	op      kv.Op
	flagged bool
}

// Run writes the keys of all input lines to the store. If r.ID is set, Run continues an earlier
// import with the same ID. After a [LineError], most lines before the failed line are written.
func Run(outer context.Context, s kv.KV, in io.Reader, r Request) (Summary, error) {
	l := loader{request: r, store: s, writer: pager.NewWriter(s)}
	if l.request.Progress == nil {
		l.request.Progress = io.Discard
	}
	group, ctx := errgroup.WithContext(outer)
	var inputs [lanes]chan item
	var workers [lanes]*lane
	progress := kv.ReservedPrefix + "load/" + r.ID + "/"
	mode := ""
	if r.IgnoreLeases { // an import with leases has skipped some lines, and written others differently
		mode = "permanent/"
	}
	for i := range inputs {
		inputs[i] = make(chan item, batchOps)
		workers[i] = &lane{loader: &l, record: fmt.Sprintf("%s%s%02d", progress, mode, i)}
		group.Go(func() error { return workers[i].run(ctx, inputs[i]) })
	}
	group.Go(func() error { return l.read(ctx, in, &inputs) })
	if err := group.Wait(); err != nil {
		return l.summary, err
	}
	if r.ID != "" {
		first := []byte(progress)
		if _, err := l.writer.Txn(outer, kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: first, End: kv.Prefix(first)}}}); err != nil {
			return l.summary, fmt.Errorf("delete the keys that store the progress of the import: %w", err)
		}
	}
	return l.summary, nil
}

type loader struct {
	request Request
	store   kv.KV
	writer  *pager.Writer

	mu      sync.Mutex
	summary Summary // guarded by mu
}

// read distributes the lines to the lanes.
func (l *loader) read(ctx context.Context, in io.Reader, inputs *[lanes]chan item) error {
	defer func() {
		for _, c := range inputs {
			close(c)
		}
	}()
	for s := newScanner(in); ; {
		it, err := s.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		op := &it.op
		op.Key = append([]byte(l.request.Prefix), op.Key...)
		if l.request.IgnoreLeases {
			op.Lease = 0
		}
		reserved := bytes.HasPrefix(op.Key, []byte(kv.ReservedPrefix))
		skipped := !reserved && l.request.Skip != nil && l.request.Skip(ctx, op)
		l.count(func(s *Summary) {
			s.Lines++
			if reserved {
				s.Reserved++
			} else if skipped {
				s.Skipped++
			} else if it.flagged {
				s.Flagged++
			}
		})
		if reserved || skipped {
			continue
		}
		hash := fnv.New32a()
		_, _ = hash.Write(op.Key) // never fails
		select {
		case inputs[hash.Sum32()%lanes] <- it:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *loader) count(f func(*Summary)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.summary)
}

func (l *loader) written(lines int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.summary.Written += int64(lines)
	_, _ = l.request.Progress.Write(make([]byte, lines)) // a failed progress display does not affect the import
}
