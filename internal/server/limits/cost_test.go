package limits

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

type slowCounter struct {
	wiring.Doctor
	count int
}

func (*slowCounter) HasUser(string) bool         { return true }
func (*slowCounter) SlowAfter() time.Duration    { return time.Second }
func (c *slowCounter) RecordSlow(kv.SlowRequest) { c.count++ }

func TestSlowLoginsCountWithoutTheirPenalty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow slowCounter
		l := New(Options{Doctor: &slow})
		logIn := func(user string, took time.Duration, right bool) {
			for range 15 {
				done, err := l.StartLogin(t.Context(), gate.Origin{Addr: &net.TCPAddr{IP: net.IPv6loopback}}, user, "secret")
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(took)
				done(right)
			}
		}
		logIn("ann", 2*time.Second, false)
		logIn("ann", hashTime, true) // each after a penalty of maxDelay
		logIn("", 2*time.Second, true)
		if slow.count != 0 {
			t.Errorf("got %d slow requests from wrong passwords, penalties and browsers, want none", slow.count)
		}
		logIn("bob", 2*time.Second, true)
		if found := l.Findings(); slow.count != 15 || len(found) != 1 || found[0].Kind != "slow_requests" {
			t.Errorf("got %d slow requests and %v, want 15 and their finding", slow.count, found)
		}
	})
}
