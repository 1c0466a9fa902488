package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

func TestStreamIsComplete(t *testing.T) {
	for _, size := range []int{0, 1, maxStreamFrame - 1, maxStreamFrame, maxStreamFrame + 1, 20<<20 + 7} {
		data := make([]byte, size)
		rng := rand.NewChaCha8([32]byte{byte(size)})
		rng.Read(data)
		var got bytes.Buffer
		a, _ := pair(t, tcpNetwork{}, func(_ *Config, r *testHandler) {
			r.stream = func(from uint64, header []byte, in io.Reader) error {
				if from != 1 || string(header) != "a header" {
					return fmt.Errorf("from %d: %q", from, header)
				}
				_, err := got.ReadFrom(iotest.HalfReader(in))
				if string(header) != "a header" {
					return errors.New("header was overwritten")
				}
				return err
			}
		})
		err := a.SendStream(t.Context(), 2, []byte("a header"), func(w io.Writer) error {
			for b := data; len(b) > 0; {
				n := min(len(b), 1+rand.IntN(2*maxStreamFrame))
				if _, err := w.Write(b[:n]); err != nil {
					return err
				}
				b = b[n:]
			}
			return nil
		})
		if err != nil || !bytes.Equal(got.Bytes(), data) {
			t.Errorf("sent %d bytes, received %d, %v", size, got.Len(), err)
		}
	}
}

func writeForever(w io.Writer) error {
	for b := make([]byte, 100<<10); ; {
		if _, err := w.Write(b); err != nil {
			return fmt.Errorf("write stopped: %w", err)
		}
	}
}

func TestStreamErrors(t *testing.T) {
	errOurs := errors.New("sender error")
	for name, c := range map[string]struct {
		receive func(in io.Reader) error
		send    func(io.Writer) error
		want    string
	}{
		"error at the start": {
			receive: func(io.Reader) error { return errors.New("no space here") },
			send:    writeForever, want: "no space here",
		},
		"error at the end": {
			receive: func(in io.Reader) error { io.Copy(io.Discard, in); return errors.New("bad checksum") },
			send:    func(w io.Writer) error { _, err := w.Write(make([]byte, 1<<20)); return err }, want: "bad checksum",
		},
		"not read": {
			receive: func(in io.Reader) error { return nil },
			send:    writeForever, want: "did not read the whole stream",
		},
		"sender fails": {
			receive: func(in io.Reader) error {
				if _, err := io.Copy(io.Discard, in); err != io.ErrUnexpectedEOF {
					return fmt.Errorf("receiver got %v, want unexpected EOF", err)
				}
				return nil
			},
			send: func(w io.Writer) error { w.Write(make([]byte, 1<<20)); return errOurs }, want: "sender error",
		},
	} {
		t.Run(name, func(t *testing.T) {
			done := make(chan error, 1)
			a, _ := pair(t, tcpNetwork{}, func(_ *Config, r *testHandler) {
				r.stream = func(_ uint64, _ []byte, in io.Reader) error {
					err := c.receive(in)
					done <- err
					return err
				}
			})
			err := a.SendStream(t.Context(), 2, nil, c.send)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("SendStream = %v, want %q", err, c.want)
			}
			if err := <-done; name == "sender fails" && err != nil {
				t.Errorf("ReceiveStream: %v", err)
			}
		})
	}
}

// A stream fails on both sides if one side ends before the response.
func TestStreamFailsIfOneSideEnds(t *testing.T) {
	for name, end := range map[string]func(a, b *node, cancel func()){
		"context":              func(_, _ *node, cancel func()) { cancel() },
		"sender stops":         func(a, _ *node, _ func()) { a.stop() },
		"receiver stops":       func(_, b *node, _ func()) { b.stop() },
		"sender removes":       func(a, _ *node, _ func()) { a.RemovePeer(2) },
		"receiver removes":     func(_, b *node, _ func()) { b.RemovePeer(1) },
		"context and receiver": func(_, b *node, cancel func()) { cancel(); b.stop() },
	} {
		t.Run(name, func(t *testing.T) {
			began, ended := make(chan struct{}), make(chan error, 1)
			a, b := pair(t, tcpNetwork{}, func(_ *Config, r *testHandler) {
				r.stream = func(_ uint64, _ []byte, in io.Reader) error {
					close(began)
					_, err := io.Copy(io.Discard, in)
					ended <- err
					return err
				}
			})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			result := make(chan error, 1)
			go func() { result <- a.SendStream(ctx, 2, nil, writeForever) }()
			<-began
			end(a, b, cancel)
			if err := <-result; err == nil {
				t.Error("SendStream returned no error")
			}
			if err := <-ended; err == nil {
				t.Error("the receiver got no error")
			}
		})
	}
}

func TestStreamTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		ended := make(chan error, 1)
		release := make(chan struct{})
		a, b := pair(t, mem, func(_ *Config, r *testHandler) {
			r.stream = func(_ uint64, header []byte, in io.Reader) error {
				if string(header) == "stuck" {
					<-release
				}
				_, err := io.Copy(io.Discard, in)
				ended <- err
				return err
			}
		})
		// The receiver does not read.
		began := time.Now()
		if err := a.SendStream(t.Context(), 2, []byte("stuck"), writeForever); err == nil {
			t.Error("SendStream to a blocked receiver returned no error")
		}
		if d := time.Since(began); d < 8*time.Second || d > 11*time.Second {
			t.Errorf("SendStream returned after %v, want 10 s", d)
		}
		close(release)
		<-ended

		// The sender sends no data for a minute.
		err := a.SendStream(t.Context(), 2, nil, func(w io.Writer) error {
			time.Sleep(time.Minute)
			_, err := w.Write(make([]byte, maxStreamFrame))
			return err
		})
		if err == nil {
			t.Error("SendStream returned no error after a pause of a minute")
		}
		if err := <-ended; !isTimeout(err) {
			t.Errorf("the receiver got %v, want a timeout", err)
		}

		// The receiver needs an hour for its response and sends keep-alives.
		b.testHandler.stream = func(_ uint64, _ []byte, in io.Reader) error {
			io.Copy(io.Discard, in)
			time.Sleep(time.Hour)
			return nil
		}
		if err := a.SendStream(t.Context(), 2, nil, func(io.Writer) error { return nil }); err != nil {
			t.Errorf("SendStream with a slow response: %v", err)
		}
		a.stop()
		b.stop()
	})
}

func isTimeout(err error) bool {
	var e net.Error
	return errors.As(err, &e) && e.Timeout()
}

func TestStreamToInvalidPeer(t *testing.T) {
	a := start(t, tcpNetwork{}, 1, nil)
	if err := a.SendStream(t.Context(), 9, nil, writeForever); !errors.Is(err, ErrUnknownPeer) {
		t.Errorf("unknown peer: %v", err)
	}
	a.SetPeer(9)
	if err := a.SendStream(t.Context(), 9, nil, writeForever); !errors.Is(err, errNoAddress) {
		t.Errorf("peer without address: %v", err)
	}
	if err := a.SendStream(t.Context(), 9, make([]byte, 2<<20), writeForever); !errors.Is(err, ErrTooLarge) {
		t.Errorf("large header: %v", err)
	}
}

func TestStreamLimit(t *testing.T) {
	began, release := make(chan struct{}), make(chan struct{})
	a, _ := pair(t, tcpNetwork{}, func(_ *Config, r *testHandler) {
		r.stream = func(_ uint64, _ []byte, in io.Reader) error {
			began <- struct{}{}
			<-release
			_, err := io.Copy(io.Discard, in)
			return err
		}
	})
	results := make(chan error, maxStreams)
	for range maxStreams {
		go func() { results <- a.SendStream(t.Context(), 2, nil, func(io.Writer) error { return nil }) }()
		<-began
	}
	var refused *RejectedError
	if err := a.SendStream(t.Context(), 2, nil, writeForever); !errors.As(err, &refused) || refused.Reason != Busy {
		t.Errorf("stream over the limit: got error %v, want a rejection", err)
	}
	close(release)
	for range maxStreams {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}

func TestCall(t *testing.T) {
	none := func(c *Config, r *testHandler) {
		c.Cluster = 0
		r.call = func(from string, p []byte) ([]byte, error) {
			switch string(p) {
			case "large":
				return make([]byte, 2<<20), nil
			case "fail":
				return nil, errors.New(strings.Repeat("no ", maxErrorText))
			}
			return append([]byte(from+" said "), p...), nil
		}
	}
	a, b := start(t, tcpNetwork{}, 1, none), start(t, tcpNetwork{}, 2, none)
	got, err := a.Call(t.Context(), b.addr, []byte("hello"))
	if err != nil || !strings.HasPrefix(string(got), "127.0.0.1:") || !strings.HasSuffix(string(got), " said hello") {
		t.Errorf("call: %q, %v", got, err)
	}
	if got, err := a.Call(t.Context(), a.addr, []byte("me")); err != nil || !strings.HasSuffix(string(got), "me") {
		t.Errorf("call to itself: %q, %v", got, err)
	}
	if got, err := a.Call(t.Context(), b.addr, make([]byte, 1<<20)); err != nil && len(got) < 1<<20 {
		if _, ok := errors.AsType[*RemoteError](err); !ok { // the response has the prefix and therefore exceeds the limit
			t.Errorf("longest call: %v", err)
		}
	}
	var remote *RemoteError
	if _, err := a.Call(t.Context(), b.addr, []byte("fail")); !errors.As(err, &remote) || len(remote.Text) != maxErrorText {
		t.Errorf("failed call: %v", err)
	}
	if _, err := a.Call(t.Context(), b.addr, []byte("large")); !errors.As(err, &remote) || remote.Text != ErrTooLarge.Error() {
		t.Errorf("large answer: %v", err)
	}
	if _, err := a.Call(t.Context(), b.addr, make([]byte, 1<<20+1)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("large request: %v", err)
	}
	b.stop()
	if _, err := a.Call(t.Context(), b.addr, nil); err == nil {
		t.Error("Call to a stopped process returned no error")
	}
}

func TestCallTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		l := mem.listen(t) // does not respond to the handshake
		a := start(t, mem, 1, nil)
		began := time.Now()
		go func() {
			c, _ := l.Accept()
			io.Copy(io.Discard, c)
		}()
		if _, err := a.Call(t.Context(), l.Addr().String(), nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Call = %v, want a timeout", err)
		}
		if d := time.Since(began); d != 5*time.Second {
			t.Errorf("Call took %v", d)
		}
		a.stop()
	})
}

func TestRejectedStreamsAreDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := pair(t, newMemory(), func(_ *Config, r *testHandler) {
			r.stream = func(_ uint64, header []byte, in io.Reader) error {
				if _, err := io.Copy(io.Discard, in); err != nil || string(header) == "small" {
					return err
				}
				return errors.New("no space")
			}
		})
		send := func(header string) time.Duration {
			began := time.Now()
			err := a.SendStream(t.Context(), 2, []byte(header), func(io.Writer) error {
				if header == "unreadable" {
					return errors.New("damaged file")
				}
				return nil
			})
			if (err == nil) != (header == "small") {
				t.Fatalf("%s stream: %v", header, err)
			}
			return time.Since(began)
		}
		for range 12 {
			send("large")
		}
		check := func(header string, want time.Duration) {
			if got := send(header); got != want {
				t.Errorf("the %s stream took %v, want %v", header, got, want)
			}
		}
		check("large", maxStreamDelay)
		check("small", 0)
		check("large", firstRetry)
		check("unreadable", 2*firstRetry)
	})
}
