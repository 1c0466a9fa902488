package server_test

import (
	"fmt"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestNumberOfRequestsPerSecond(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{Clients: server.ClientLimits{Rate: 10}})
		b := newBrowser(t, addrs[0].String())
		for range 10 {
			b.expect("GET /v1/keys", "", "", 200, "")
		}
		time.Sleep(99 * time.Millisecond)
		b.expect("GET /v1/keys", "", "", 429, "")
		time.Sleep(2 * time.Millisecond)
		b.expect("GET /v1/keys", "", "", 200, "")
		b.expect("GET /v1/keys", "", "", 429, "")
	})
}

func TestNumberOfConnectionsOfAllAddresses(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		var remotes []net.Listener
		for i := range byte(4) {
			remotes = append(remotes, remoteListener{virtual.Listen(t), net.IPv4(192, 0, 2, 1+i)})
		}
		start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{Connections: 20, Listeners: remotes})
		for i := 1; i <= 21; i++ {
			if got := servesVersion(connectTo(t, remotes[i%4].Addr()), 100, 0); got != (i <= 20) {
				t.Errorf("connection %d of 20: served is %v", i, got)
			}
		}
	})
}

func TestNumberOfBytesWhileStarting(t *testing.T) {
	l := virtual.Listen(t)
	defer l.Close()
	defer server.NewStarting(server.Config{Listeners: []net.Listener{l}}).Stop()
	conn := dial(t, l.Addr().String(), insecure.NewCredentials())
	defer conn.Close()
	for size, refused := range map[int]bool{1024: false, 1025: true} {
		_, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: letters(size - 3)})
		if (status.Code(err) == codes.ResourceExhausted) != refused {
			t.Errorf("%d bytes: got %.100v, want refused: %v", size, err, refused)
		}
	}
}

// Each caller can take half of the places that the others have left.
func TestNumbersOfRequestIDsOfAllCallers(t *testing.T) {
	need.Long(t)
	for header, total := range map[string]int{"Concord-Request-ID: %016d:1": 8000, "Idempotency-Key: %016d": 2000} {
		virtual.Subtest(t, fmt.Sprint(total), func(t *testing.T) {
			node, b, _ := startWithUsers(t)
			b.web.Transport = virtual.Transport()
			defer b.web.CloseIdleConnections()
			for free := total; !t.Failed(); {
				token := kv.NewSecretToken()
				id, _ := kv.ParseSecretToken(token)
				if _, _, err := node.CreateToken(t.Context(), kv.NewAccessToken{ID: id, Name: fmt.Sprint("t", free), Roles: []string{"app"}}); err != nil {
					t.Fatal(err)
				}
				login, share := "\nAuthorization: Bearer "+token, (free+1)/2
				// The member admits a client before it reads the body, so no write is needed.
				for i := 0; i < share && !t.Failed(); i++ {
					b.expect("POST /v1/txn", fmt.Sprintf(header, free)+login, "?", 400, "invalid_argument")
					free--
				}
				b.expect("POST /v1/txn", fmt.Sprintf(header, free)+login, "?", 429, "TOO_MANY_CLIENTS")
				if share == 0 {
					return
				}
			}
		})
	}
}
