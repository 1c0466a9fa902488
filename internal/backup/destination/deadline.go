package destination

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

const (
	// stepBytes is the amount of data that counts as progress. If single bytes counted, a server
	// could prolong a call without limit.
	stepBytes = 32 << 10
	// minUploadRate is the speed, in bytes per second, at which a store must at least send or sync
	// the data that it has buffered.
	minUploadRate = 16 << 10
	// cleanupTime is how long a canceled call to a directory may take to remove its partial file.
	cleanupTime = time.Second
)

// WithDeadlines returns a store whose calls end if their context ends, or if they make no progress
// for the time patience. A bucket gets three times as long, because it repeats a stalled request.
//
// Nothing can interrupt a call to a file system. Such a call is abandoned, and can still take
// effect. Until it returns, all new calls fail at once, so that blocked threads do not accumulate,
// and a retry does not write the same file at the same time.
func WithDeadlines(s Store, patience time.Duration) Store {
	d := &deadlineStore{store: s, patience: patience, grace: cleanupTime}
	d.errHangs = fmt.Errorf("%v does not respond; check the storage and the connection to it", s)
	if IsURL(s.String()) {
		d.patience *= 3
		d.grace += abortTimeout
	}
	return d
}

type deadlineStore struct {
	store    Store
	patience time.Duration
	grace    time.Duration // between the cancellation of a call and its abandonment
	errHangs error

	abandoned atomic.Int64 // the number of abandoned calls that have not returned
}

// progressKey is the context key of the function that moves the deadline of a call.
type progressKey struct{}

// noteProgress moves the deadline of the call to which ctx belongs, if it has one. buffered is the
// number of bytes that the store may still have to send.
func noteProgress(ctx context.Context, buffered int64) {
	if extend, ok := ctx.Value(progressKey{}).(func(int64)); ok {
		extend(buffered)
	}
}

// run runs call in another goroutine. If run returns an error, call may still be running.
func (d *deadlineStore) run(ctx context.Context, call func(context.Context) error) error {
	if d.abandoned.Load() > 0 {
		return d.errHangs
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	deadline := time.AfterFunc(d.patience, func() { cancel(d.errHangs) })
	defer deadline.Stop()
	extend := func(buffered int64) { deadline.Reset(d.patience + time.Duration(buffered/minUploadRate)*time.Second) }

	done := make(chan error, 1)
	go func() {
		err := call(context.WithValue(ctx, progressKey{}, extend))
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return err
	case <-time.After(d.grace):
	}
	d.abandoned.Add(1)
	go func() {
		<-done
		d.abandoned.Add(-1)
	}()
	return d.errHangs
}

// copyInSteps copies r to w, and notes the progress. w buffers up to maxBuffered bytes.
func copyInSteps(ctx context.Context, w io.Writer, r io.Reader, maxBuffered int64) error {
	buffer := make([]byte, stepBytes)
	for total := int64(stepBytes); ctx.Err() == nil; total += stepBytes {
		n, err := io.CopyBuffer(w, io.LimitReader(r, stepBytes), buffer)
		if err != nil || n < stepBytes {
			return err
		}
		noteProgress(ctx, min(total, maxBuffered))
	}
	return context.Cause(ctx)
}

// Put calls write in the goroutine of the caller, so an abandoned call holds no snapshot or log.
func (d *deadlineStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	r, w := io.Pipe()
	stored := make(chan error, 1)
	go func() {
		err := d.run(ctx, func(ctx context.Context) error {
			return d.store.Put(ctx, name, func(object io.Writer) error { return copyInSteps(ctx, object, r, partSize) })
		})
		r.CloseWithError(err)
		stored <- err
	}()
	if err := write(w); err != nil {
		w.CloseWithError(io.ErrUnexpectedEOF) // err could be io.EOF, which completes the object
		<-stored
		return err
	}
	return cmp.Or(w.Close(), <-stored)
}

// Get returns a reader whose caller must keep reading, because a pause counts as no progress.
func (d *deadlineStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r, w := io.Pipe()
	opened := make(chan error, 2) // only the first value is read
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err := d.run(ctx, func(ctx context.Context) error {
			object, err := d.store.Get(ctx, name)
			if err != nil {
				return err
			}
			opened <- nil
			return cmp.Or(copyInSteps(ctx, w, object, 0), object.Close())
		})
		w.CloseWithError(err)
		opened <- err
	}()
	if err := <-opened; err != nil {
		return nil, err
	}
	return pipedObject{PipeReader: r, ended: ended}, nil
}

// pipedObject is an object that another goroutine reads from the store.
type pipedObject struct {
	*io.PipeReader
	ended <-chan struct{}
}

func (o pipedObject) Close() error {
	err := o.PipeReader.Close()
	<-o.ended
	return err
}

func (d *deadlineStore) List(ctx context.Context, dir, after string) ([]Object, error) {
	var objects []Object
	err := d.run(ctx, func(ctx context.Context) (err error) {
		objects, err = d.store.List(ctx, dir, after)
		return err
	})
	if err != nil {
		return nil, err
	}
	return objects, nil
}

func (d *deadlineStore) Delete(ctx context.Context, name string) error {
	return d.run(ctx, func(ctx context.Context) error { return d.store.Delete(ctx, name) })
}

func (d *deadlineStore) String() string { return d.store.String() }
