package rotation

import (
	"context"
	"crypto/tls"
	"net"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

func TestDistantMemberHasTimeToRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 600 * time.Millisecond
		distant := kv.Member{ID: 2, Name: "n2", PeerAddrs: []string{"n2:2380"}}
		m := machine.New(machine.Options{})
		defer m.Close()
		m.Bootstrap(1, []kv.Member{distant})
		s := &service{host: &keyhost.Host{ID: 1, Machine: m, Unit: 5 * roundTrip}}
		s.host.CallAddr = func(ctx context.Context, _ string, _, response any) error {
			time.Sleep(4 * roundTrip) // the handshakes and the request
			if ctx.Err() == nil {
				response.(*report).Token = "held"
			}
			return ctx.Err()
		}
		if err := s.ask(t.Context(), &participant{Member: distant}); err != nil {
			t.Errorf("n2 %v", err)
		}
		if got := s.Holdings(t.Context(), []string{"n2"}); got["n2"].Token != "held" {
			t.Errorf("the holdings are %v, want the token of n2", got)
		}
	})
}

// Only the member's dialer remembers the addresses of a name while lookups fail.
func TestOldSecretIsTriedThroughTheMembersDialer(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	s := &service{host: &keyhost.Host{Unit: time.Minute}}
	s.host.Dial = func(context.Context, string) (net.Conn, error) {
		return net.Dial("tcp", server.Listener.Addr().String())
	}
	const unresolvable = "n2.onion.:2380" // Go sends no query for this domain
	if err := s.expectRejection(t.Context(), unresolvable, &tls.Config{InsecureSkipVerify: true}); err != nil {
		t.Error(err)
	}
}
