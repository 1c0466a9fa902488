package resolver

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// dialOnly accepts connections at one address, and drops the packets to all others.
func dialOnly(open string) DialFunc {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if addr != open {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		conn, _ := net.Pipe()
		return conn, nil
	}
}

func TestResolver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := make(chan []string, 1)
		r := New(func(ctx context.Context, _ string) ([]string, error) {
			select {
			case ips := <-answers:
				return ips, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
		defer r.Close()
		check := func(step, open string, want error) {
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := r.Dial(ctx, "n1:1", dialOnly(open)); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", step, err, want)
			}
		}
		check("before the first answer", "10.0.0.1:1", context.DeadlineExceeded)
		answers <- []string{"10.0.0.1"}
		check("after a late answer", "10.0.0.1:1", nil)
		answers <- []string{"fd00::2", "10.0.0.2"}
		check("second address", "10.0.0.2:1", nil)
		answers <- []string{"10.0.0.2"}
		answers <- []string{"10.0.0.3"}
		check("a prompt answer has priority", "10.0.0.3:1", nil)
		check("no address works", "", context.DeadlineExceeded)
	})
}

func TestResolverKeepsItsAnswerWhileLookupsFail(t *testing.T) {
	for _, delay := range []time.Duration{0, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			errs := make(chan error, 1)
			r := New(func(context.Context, string) ([]string, error) {
				if err := <-errs; err != nil {
					time.Sleep(delay)
					return nil, err
				}
				return []string{"10.0.0.1"}, nil
			})
			defer r.Close()
			dial := func(lookupErr error) error {
				defer time.Sleep(time.Minute) // the lookup ends
				errs <- lookupErr
				_, err := r.Dial(t.Context(), "n1:1", dialOnly("10.0.0.1:1"))
				return err
			}
			timeout := &net.DNSError{Err: "timeout", IsTimeout: true}
			for i, lookupErr := range []error{nil, timeout, timeout, timeout} {
				if err := dial(lookupErr); err != nil {
					t.Errorf("delay %v, dial %d: %v", delay, i, err)
				}
			}
			errs <- timeout
			refuse := func(context.Context, string) (net.Conn, error) { return nil, errors.New("refused") }
			if _, err := r.Dial(t.Context(), "n1:1", refuse); !errors.Is(err, timeout) {
				t.Errorf("delay %v: got %v from an old address, want %v", delay, err, timeout)
			}
			time.Sleep(time.Minute)
			_ = dial(&net.DNSError{IsNotFound: true}) // succeeds if the answer is late
			if err := dial(timeout); !errors.Is(err, timeout) {
				t.Errorf("delay %v: got %v after the deletion of the name, want %v", delay, err, timeout)
			}
		})
	}
}

func TestAwaitRepeatsOnlyLookupsWithoutAnswer(t *testing.T) {
	timeout, unknown := &net.DNSError{IsTimeout: true}, &net.DNSError{IsNotFound: true}
	for name, test := range map[string]struct {
		addr     string
		failures []error // of the first lookups, each of which takes a second
		want     error
		took     time.Duration // in whole seconds
	}{
		"IP address":     {addr: "10.0.0.1:1"},
		"slow answer":    {addr: "n1:1", took: time.Second},
		"second lookup":  {addr: "n1:1", failures: []error{timeout}, took: 2 * time.Second},
		"unknown name":   {addr: "n1:1", failures: []error{unknown}, want: unknown, took: time.Second},
		"no name server": {addr: "n1:1", failures: []error{timeout, timeout, timeout}, want: context.DeadlineExceeded, took: 3 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := New(func(context.Context, string) ([]string, error) {
				time.Sleep(time.Second)
				if len(test.failures) == 0 {
					return []string{"10.0.0.1"}, nil
				}
				err := test.failures[0]
				test.failures = test.failures[1:]
				return nil, err
			})
			defer r.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			began := time.Now()
			err := r.Await(ctx, test.addr)
			if took := time.Since(began).Truncate(time.Second); !errors.Is(err, test.want) || took != test.took {
				t.Errorf("%s: got %v after %v, want %v after %v", name, err, took, test.want, test.took)
			}
		})
	}
}

func TestFindsFollowsTheNewestAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := make(chan string, 1)
		r := New(func(context.Context, string) ([]string, error) {
			time.Sleep(time.Second)
			return []string{<-answers}, nil
		})
		defer r.Close()
		for _, step := range []struct {
			answer, asked string
			want          bool
		}{
			{"10.0.0.1", "10.0.0.1", true},
			{"10.0.0.2", "10.0.0.2", true},
			{"10.0.0.2", "10.0.0.1", false},
		} {
			answers <- step.answer
			if got := r.Finds(t.Context(), "n1", func(ip string) bool { return ip == step.asked }); got != step.want {
				t.Fatalf("%+v: got %t", step, got)
			}
		}
	})
}
