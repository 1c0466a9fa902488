package server

import (
	"fmt"
	"net"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
)

func TestBadAuthToken(t *testing.T) {
	t.Parallel()
	for _, cfg := range []AuthConfig{{Token: "nosuch"}, {TTL: -1}, {Token: "jwt,sign-method=RS256,pub-key=/nonexistent"}} {
		l, err := net.Listen("tcp", loopback.For(t))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := New(nil, nil, Config{Listeners: []net.Listener{l}, Auth: cfg}); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("%+v: %v", cfg, err)
		}
		if c, err := net.Dial("tcp", l.Addr().String()); err == nil {
			_ = c.Close()
			t.Error(fmt.Sprint(cfg, ": New failed, but the listener is open"))
		}
	}
}
