package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/test/harness/certstest"
)

// timeOfHandshakes runs handshakes that share one turn. Each computes for the given time. Further
// clients stop in the middle of their ClientHello.
func timeOfHandshakes(t *testing.T, clients, stalled int, work time.Duration) time.Duration {
	cert, pool := certstest.New(t, "turns")
	secure := &tls.Config{SessionTicketsDisabled: true, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		time.Sleep(work)
		return &cert, nil
	}}
	turns := &handshakeTurns{free: 1}
	connect := func() net.Conn {
		client, server := net.Pipe()
		t.Cleanup(func() { _ = client.Close() })
		go func() {
			_, _ = turns.handshake(t.Context(), server, WithProtocols(secure, Everything)) // the client reports an error
		}()
		return client
	}
	for range stalled {
		if _, err := connect().Write([]byte{tlsHandshake}); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	var all sync.WaitGroup
	for range clients {
		client := tls.Client(connect(), &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"})
		all.Go(func() {
			if err := client.Handshake(); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	return time.Since(began)
}

func TestHandshakesTakeTurns(t *testing.T) {
	for name, test := range map[string]struct {
		clients, stalled int
		work, want       time.Duration
	}{
		"one after another":      {clients: 10, work: time.Millisecond, want: 10 * time.Millisecond},
		"beside stalled clients": {clients: 1, stalled: 10, work: time.Millisecond, want: time.Millisecond},
		"callback that waits":    {clients: 2, work: time.Minute, want: time.Minute + maxTurn},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if took := timeOfHandshakes(t, test.clients, test.stalled, test.work); took != test.want {
					t.Errorf("the handshakes have taken %v, want %v", took, test.want)
				}
			})
		})
	}
}

// Each client repeats its handshake after a time that suffices for only a fifth of the crowd.
func TestImpatientCrowdConnects(t *testing.T) {
	const clients, work, patience = 50, 10 * time.Millisecond, 105 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		cert, pool := certstest.New(t, "turns")
		secure := &tls.Config{SessionTicketsDisabled: true, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			time.Sleep(work)
			return &cert, nil
		}}
		turns := &handshakeTurns{free: 1}
		var all sync.WaitGroup
		connects := func() bool {
			client, server := net.Pipe()
			defer client.Close()
			all.Go(func() { _, _ = turns.handshake(t.Context(), server, WithProtocols(secure, Everything)) })
			_ = client.SetDeadline(time.Now().Add(patience))
			return tls.Client(client, &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"}).Handshake() == nil
		}
		for range clients {
			all.Go(func() {
				for range 8 {
					if connects() {
						return
					}
				}
				t.Error("a client has not connected")
			})
		}
		all.Wait()
	})
}

func TestTimeoutInQueueDoesNotBlameClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()
		go func() { _ = tls.Client(client, &tls.Config{ServerName: "a"}).Handshake() }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		none := new(handshakeTurns)
		if _, err := none.handshake(ctx, server, WithProtocols(new(tls.Config), Everything)); !errors.Is(err, errNoTurn) {
			t.Errorf("got the error %v, want %v", err, errNoTurn)
		}
	})
}

func TestEndedWaitsKeepNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := &handshakeTurns{free: 2}
		var all sync.WaitGroup
		for i := range 1000 {
			all.Go(func() { // many waits end just when a turn does
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i%50)*time.Millisecond)
				defer cancel()
				if end, err := turns.take(ctx); err == nil {
					time.Sleep(time.Millisecond)
					end()
				}
			})
		}
		all.Wait()
		if turns.free != 2 || turns.waiting.Len() != 0 {
			t.Errorf("%d turns are free and %d handshakes wait, want 2 and 0", turns.free, turns.waiting.Len())
		}
	})
}
