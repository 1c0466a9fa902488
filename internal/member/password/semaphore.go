package password

import "context"

// semaphore is a weighted semaphore that admits calls in order. The one of golang.org/x/sync would
// add a dependency to the library.
type semaphore struct {
	first chan struct{} // held by the one call that collects slots
	used  chan struct{} // one element per slot in use
}

func newSemaphore(slots int64) semaphore {
	return semaphore{first: make(chan struct{}, 1), used: make(chan struct{}, slots)}
}

// acquire waits for n slots. n must not exceed the size of s.
func (s semaphore) acquire(ctx context.Context, n int64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case s.first <- struct{}{}:
		defer func() { <-s.first }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for taken := range n {
		select {
		case s.used <- struct{}{}:
		case <-ctx.Done():
			s.release(taken)
			return ctx.Err()
		}
	}
	return nil
}

func (s semaphore) release(n int64) {
	for range n {
		<-s.used
	}
}
