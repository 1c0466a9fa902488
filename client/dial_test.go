package client_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// delayDials delays the new connections to the members, and counts them.
func delayDials(members []*busyMember, delay func(number int64) time.Duration) *atomic.Int64 {
	dials := new(atomic.Int64)
	virtual.DelayDials(func(addr string) time.Duration {
		if !slices.ContainsFunc(members, func(m *busyMember) bool { return m.address() == addr }) {
			return 0
		}
		return delay(dials.Add(1))
	})
	return dials
}

// dropConnections closes the connections of a member that keeps running.
func dropConnections(m *busyMember) {
	m.kill()
	m.start()
	time.Sleep(time.Millisecond)
}

func reportOnce(t *testing.T, c *client.Client, _ kv.LeaseID) error {
	return c.ReportReader(t.Context(), kv.ConfigReader{ID: "a", Name: "web", Prefixes: []string{"app/"}})
}

// A member with a full backlog accepts connections late, and a busy client notices them late.
func TestSlowHandshakeOfTCPMayFinish(t *testing.T) {
	calls := map[string]func(*testing.T, *client.Client, kv.LeaseID) error{
		"renewal": renewLikeLock, "read": readOnce, "report": reportOnce,
	}
	for name, call := range calls {
		virtual.Subtest(t, name, func(t *testing.T) {
			members, c, lease := connectToBusyMembers(t, 3)
			dials := delayDials(members, func(int64) time.Duration { return 3 * time.Second })
			dropConnections(members[0])
			if err := call(t, c, lease); err != nil {
				t.Error(err)
			}
			const onePerMemberAndHTTP = 3 + 1
			if n := dials.Load(); n > onePerMemberAndHTTP {
				t.Errorf("the client has begun %d connections, want at most %d", n, onePerMemberAndHTTP)
			}
		})
	}
}

func TestLostHandshakeOfTCPAtOnlyEndpoint(t *testing.T) {
	virtual.Run(t, testLostHandshakeOfTCPAtOnlyEndpoint)
}

func testLostHandshakeOfTCPAtOnlyEndpoint(t *testing.T) {
	members, c, lease := connectToBusyMembers(t, 1)
	delayDials(members, func(number int64) time.Duration {
		if number == 1 {
			return time.Hour
		}
		return 0
	})
	dropConnections(members[0])
	began := time.Now()
	if err := renewLikeLock(t, c, lease); err != nil || time.Since(began) > 2100*time.Millisecond {
		t.Errorf("the renewal has taken %v, with the error %v", time.Since(began), err)
	}
}

func TestStatusOfUnreachableMember(t *testing.T) { virtual.Run(t, testStatusOfUnreachableMember) }

func testStatusOfUnreachableMember(t *testing.T) {
	members, c, _ := connectToBusyMembers(t, 2)
	delayDials(members, func(int64) time.Duration { return time.Hour })
	began := time.Now()
	_, err := c.Status(t.Context(), members[1].address())
	if !errors.Is(err, client.ErrUnreachable) || time.Since(began) > 2100*time.Millisecond {
		t.Errorf("got the error %v after %v, want ErrUnreachable after 2 s", err, time.Since(began))
	}
}

func TestRequestOfHTTPAPIUsesEarlierHandshake(t *testing.T) {
	virtual.Run(t, testRequestOfHTTPAPIUsesEarlierHandshake)
}

func testRequestOfHTTPAPIUsesEarlierHandshake(t *testing.T) {
	members, c, _ := connectToBusyMembers(t, 1)
	delayDials(members, func(int64) time.Duration { return 3 * time.Second })
	if _, err := c.Readers(t.Context(), "app/"); !errors.Is(err, client.ErrUnreachable) {
		t.Errorf("first request: got the error %v, want ErrUnreachable", err)
	}
	if _, err := c.Readers(t.Context(), "app/"); err != nil {
		t.Errorf("second request: %v", err)
	}
}

func TestBusyClientLeavesAddressThatDropsPackets(t *testing.T) {
	virtual.Run(t, testBusyClientLeavesAddressThatDropsPackets)
}

func testBusyClientLeavesAddressThatDropsPackets(t *testing.T) {
	members, c, lease := connectToBusyMembers(t, 3)
	for range 40 { // enough for a shared stream
		if err := readOnce(t, c, lease); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	delayDials(members[:1], func(int64) time.Duration { return time.Hour })
	dropConnections(members[0])
	began := time.Now()
	if err := readOnce(t, c, lease); err != nil || time.Since(began) > 2100*time.Millisecond {
		t.Errorf("the read has taken %v, with the error %v", time.Since(began), err)
	}
}

// A member closes a connection whose handshake has taken 5 s.
func TestRepeatedHandshakesCostTokens(t *testing.T) {
	for _, count := range []int{1, 3} {
		virtual.Subtest(t, fmt.Sprint(count, " members"), func(t *testing.T) {
			members, c, lease := connectToBusyMembers(t, count)
			dials := delayDials(members, func(int64) time.Duration { return 0 })
			for _, m := range members {
				m.failHandshakesAfter(5 * time.Second)
			}
			dropConnections(members[0])
			for began := time.Now(); time.Since(began) < 2*time.Minute; {
				_ = renewLikeLock(t, c, lease) // fails
			}
			const tokens = 6 + 24
			if n := int(dials.Load()); n > count+tokens {
				t.Errorf("the client has begun %d connections, want at most %d", n, count+tokens)
			}
			members[count-1].failHandshakesAfter(0)
			began := time.Now()
			for renewLikeLock(t, c, lease) != nil {
				if time.Since(began) > 25*time.Second {
					t.Fatal("the client does not connect again")
				}
			}
			t.Logf("connected again after %v", time.Since(began))
		})
	}
}

func TestHandshakeAtLeftMemberMayFinish(t *testing.T) {
	virtual.Run(t, testHandshakeAtLeftMemberMayFinish)
}

func testHandshakeAtLeftMemberMayFinish(t *testing.T) {
	members, c, lease := connectToBusyMembers(t, 2)
	members[0].kill()
	if err := readOnce(t, c, lease); err != nil {
		t.Fatal(err)
	}
	members[0].start()
	members[0].slowDown(4 * time.Second)
	time.Sleep(5 * time.Second)
	dials := delayDials(members[:1], func(int64) time.Duration { return 0 })
	members[0].slowDown(0)
	members[1].kill()
	if err := readOnce(t, c, lease); err != nil || dials.Load() > 0 {
		t.Errorf("the read has needed %d new connections, with the error %v", dials.Load(), err)
	}
}

func TestClientStopsDialingAddressOfAnotherProgram(t *testing.T) {
	virtual.Run(t, testClientStopsDialingAddressOfAnotherProgram)
}

func testClientStopsDialingAddressOfAnotherProgram(t *testing.T) {
	other := virtual.Listen(t)
	defer other.Close()
	var dials atomic.Int64
	go func() {
		for conn, err := other.Accept(); err == nil; conn, err = other.Accept() {
			dials.Add(1)
			_, _ = conn.Write([]byte("HTTP/1.1 503 Service Unavailable\r\n\r\n"))
			time.Sleep(time.Millisecond)
			_ = conn.Close()
		}
	}()
	member, _ := serve(t, storeWith(t), server.Config{})
	if err := readOnce(t, open(t, client.Config{Endpoints: []string{other.Addr().String(), member}}), 0); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second)
	dials.Store(0)
	time.Sleep(time.Minute)
	if n := dials.Load(); n > 0 {
		t.Errorf("the client has opened %d further connections", n)
	}
}

func TestFirstCallAfterOutageWaitsForConnection(t *testing.T) {
	virtual.Run(t, testFirstCallAfterOutageWaitsForConnection)
}

func testFirstCallAfterOutageWaitsForConnection(t *testing.T) {
	members, c, _ := connectToBusyMembers(t, 1)
	members[0].failHandshakesAfter(5 * time.Second)
	dropConnections(members[0])
	if _, err := c.Status(t.Context(), ""); err == nil {
		t.Fatal("the member has responded")
	}
	time.Sleep(time.Minute)
	members[0].failHandshakesAfter(0)
	time.Sleep(time.Minute)
	if _, err := c.Status(t.Context(), ""); err != nil {
		t.Error(err)
	}
}

// During a rolling restart, the other members are busy with the clients of the previous stop.
func TestEndOfWatchStartsHandshakeForWaitingRenewal(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, c, lease := connectToBusyMembers(t, 2)
		go func() {
			for range c.Watch(t.Context(), kv.WatchRequest{Key: []byte("a")}) {
			}
		}()
		time.Sleep(time.Second)
		for _, m := range members {
			m.slowDown(2 * time.Second)
		}
		time.AfterFunc(100*time.Millisecond, members[0].stopServer)
		if err := renewLikeLock(t, c, lease); err != nil {
			t.Error(err)
		}
	})
}
