package memnet

import (
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionsShareTheBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate, connections = 100_000, 3
		n := New()
		n.SetBandwidth("a", "b", rate)
		listener, began := n.Listen("b"), time.Now()
		var transfers sync.WaitGroup
		for range connections {
			sender, err := n.Dial(t.Context(), "a", "b")
			if err != nil {
				t.Fatal(err)
			}
			receiver, err := listener.Accept()
			if err != nil {
				t.Fatal(err)
			}
			transfers.Go(func() {
				if _, err := sender.Write(make([]byte, rate)); err != nil {
					t.Error(err)
				}
			})
			transfers.Go(func() {
				if _, err := io.ReadFull(receiver, make([]byte, rate)); err != nil {
					t.Error(err)
				}
			})
		}
		transfers.Wait()
		if took := time.Since(began).Round(time.Millisecond); took != connections*time.Second || n.Sent() != connections*rate {
			t.Errorf("%d bytes have needed %v, want %d bytes in %d s", n.Sent(), took, connections*rate, connections)
		}
	})
}

func TestReceiversShareAnUplink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began := New(), time.Now()
		n.SetUplink("a", 1000)
		var last net.Listener
		for _, to := range []string{"b", "c"} {
			last = n.Listen(to)
			conn, err := n.Dial(t.Context(), "a", to)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write(make([]byte, 1000)); err != nil {
				t.Fatal(err)
			}
		}
		conn, err := last.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.ReadFull(conn, make([]byte, 1000))
		if took := time.Since(began); err != nil || took != 2*time.Second {
			t.Errorf("the second write has arrived after %v (error: %v), want 2s", took, err)
		}
	})
}
