package series

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"

	"github.com/concord-kv/concord/internal/backup/archive"
)

// ErrUnreadable means that the destination has failed to deliver an object, for example because of
// a network error. It does not mean that the object is damaged.
var ErrUnreadable = errors.New("cannot read")

// opener opens the stored bytes of an object.
type opener func() (io.ReadCloser, error)

func (r *Reader) opener(ctx context.Context, o Object) opener {
	return func() (io.ReadCloser, error) { return r.Store.Get(ctx, o.Name()) }
}

// read passes the decrypted and decompressed content of a backup file to the callback. Its errors
// name the file.
func (r *Reader) read(o Object, open opener, use func(content io.Reader) error) error {
	body, err := open()
	if err != nil {
		return fmt.Errorf("%w %v/%s: %w", ErrUnreadable, r.Store, o.Name(), err)
	}
	defer body.Close()
	source := &recordingReader{in: body, progress: r.Progress}
	content, err := archive.Open(source, r.Keys)
	if err == nil {
		err = use(content)
	}
	switch {
	case err == nil:
		return nil
	case source.err != nil:
		return fmt.Errorf("%w %v/%s: %w", ErrUnreadable, r.Store, o.Name(), source.err)
	case errors.Is(err, archive.ErrNoIdentity), errors.Is(err, archive.ErrWrongIdentity),
		errors.Is(err, errVersion), errors.Is(err, errMisplaced):
		return fmt.Errorf("%v/%s: %w", r.Store, o.Name(), err)
	}
	return fmt.Errorf("%v/%s is damaged: %w", r.Store, o.Name(), err)
}

// recordingReader reads an object from the backup storage, and remembers the error if a read fails.
// This lets the caller tell a failed read from a damaged object, which the decoders report in the
// same way.
type recordingReader struct {
	in       io.Reader
	progress io.Writer
	err      error
}

func (r *recordingReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	if r.progress != nil {
		_, _ = r.progress.Write(p[:n]) // a failed progress display does not affect the read
	}
	return n, err
}

// A restore downloads many backup objects with log entries, and most of them are small. To hide the
// latency of the backup storage, it downloads up to prefetchObjects objects at the same time, if
// each has at most prefetchBytes bytes.
const (
	prefetchObjects = 16
	prefetchBytes   = 1 << 20
)

// prefetch yields the given backup files in order, each with a function that opens it. It downloads
// the next few files in the background.
func (r *Reader) prefetch(ctx context.Context, objects []Object) iter.Seq2[Object, opener] {
	return func(yield func(Object, opener) bool) {
		var group sync.WaitGroup
		defer group.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var started []chan opener
		for i, o := range objects {
			for next := i + len(started); next < len(objects) && len(started) < prefetchObjects; next++ {
				done := make(chan opener, 1)
				started = append(started, done)
				group.Go(func() { done <- r.download(ctx, objects[next]) })
			}
			if !yield(o, <-started[0]) {
				return
			}
			started = started[1:]
		}
	}
}

// download prefetches a small backup object into memory. It returns a function that opens the
// object. If the object is large or the prefetch has failed, that function reads from the backup
// storage instead.
func (r *Reader) download(ctx context.Context, o Object) opener {
	open := r.opener(ctx, o)
	if o.Size > prefetchBytes {
		return open
	}
	body, err := open()
	if err != nil {
		return open
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, prefetchBytes+1))
	if err != nil || len(data) > prefetchBytes {
		return open
	}
	return func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
}
