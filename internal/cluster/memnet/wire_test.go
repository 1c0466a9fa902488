package memnet

import (
	"io"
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
