package client_test

import (
	"context"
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
		for recovering := range count {
			name := fmt.Sprintf("member %d of %d recovers", recovering+1, count)
			virtual.Subtest(t, name, func(t *testing.T) { testRepeatedHandshakesCostTokens(t, count, recovering) })
		}
	}
}

func testRepeatedHandshakesCostTokens(t *testing.T, count, recovering int) {
	members, c, lease := connectToBusyMembers(t, count)
	dials := delayDials(members, func(int64) time.Duration { return 0 })
	for _, m := range members {
		m.failHandshakesAfter(5 * time.Second)
	}
	dropConnections(members[0])
	for began := time.Now(); time.Since(began) < 2*time.Minute; {
		_ = renewLikeLock(t, c, lease) // fails
	}
	const tokens = 6 + 3 + 6 // the budget, then one per 5 s for 15 s, then one per 20 s
	if n := int(dials.Load()); n > count+tokens {
		t.Errorf("the client has begun %d connections, want at most %d", n, count+tokens)
	}

	members[recovering].failHandshakesAfter(0)
	expectRenewalWithin(t, c, lease, time.Duration(count)*25*time.Second)
	if err := renewLikeLock(t, c, lease); err != nil { // the client has recovered
		t.Fatal(err)
	}
	if count > 1 {
		for _, m := range members {
			m.failHandshakesAfter(0)
		}
		time.Sleep(5 * time.Second) // for a token
		members[recovering].silence()
		expectRenewalWithin(t, c, lease, 2*time.Second)
	}
}

// The endpoint whose turn it is dials only when a call reaches it, after those before it.
func TestNoTurnOfAnOverloadIsLate(t *testing.T) {
	calls := map[string]func(*testing.T, *client.Client, kv.LeaseID) error{"renewals": renewLikeLock, "reads": readOnce}
	for name, call := range calls {
		for _, count := range []int{3, 5} {
			virtual.Subtest(t, fmt.Sprintf("%s at %d members", name, count), func(t *testing.T) { testNoTurnIsLate(t, count, call) })
		}
	}
}

func testNoTurnIsLate(t *testing.T, count int, call func(*testing.T, *client.Client, kv.LeaseID) error) {
	members, c, lease := connectToBusyMembers(t, count)
	expectRecent := func(dial *time.Time) {
		if pause := time.Since(*dial); pause > 25*time.Second {
			t.Errorf("the client has begun no connection for %v, want at most 25 s", pause)
		}
	}
	var lastDial atomic.Pointer[time.Time]
	lastDial.Store(new(time.Now()))
	delayDials(members, func(int64) time.Duration {
		expectRecent(lastDial.Swap(new(time.Now())))
		return 0
	})
	for _, m := range members {
		m.failHandshakesAfter(5 * time.Second)
	}
	dropConnections(members[0])
	for began := time.Now(); time.Since(began) < 10*time.Minute; {
		_ = call(t, c, lease) // fails
	}
	expectRecent(lastDial.Load())
}

// A client with a JWT needs the HTTP API for its login, before any other call.
func TestRepeatedHandshakesOfHTTPAreSpaced(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, _, _ := connectToBusyMembers(t, 1)
		members[0].failHandshakesAfter(5 * time.Second)
		dials := delayDials(members, func(int64) time.Duration { return 0 })
		c := open(t, client.Config{Endpoints: []string{"https://" + members[0].address()}})
		for began := time.Now(); time.Since(began) < 5*time.Minute; {
			if _, err := c.Readers(t.Context(), "app/"); err == nil {
				t.Fatal("a request has succeeded without a handshake")
			}
		}
		const most = 15 + 15 // in the first 20 s, then one per 20 s
		if n := dials.Load(); n > most {
			t.Errorf("the client has begun %d connections, want at most %d", n, most)
		}
	})
}

func TestRareCallsLeaveHangingMemberAfterOverload(t *testing.T) {
	for _, pause := range []time.Duration{5 * time.Second, 25 * time.Second, 35 * time.Second, 2 * time.Minute} {
		for hanging := range 3 {
			name := fmt.Sprintf("pause of %v, member %d hangs", pause, hanging+1)
			virtual.Subtest(t, name, func(t *testing.T) { testRareCallsLeaveHangingMember(t, pause, hanging) })
		}
	}
}

func testRareCallsLeaveHangingMember(t *testing.T, pause time.Duration, hanging int) {
	members, c, lease := connectToBusyMembers(t, 3)
	for _, m := range members {
		m.failHandshakesAfter(time.Hour)
	}
	dropConnections(members[0])
	for began := time.Now(); time.Since(began) < time.Minute; {
		_ = readOnce(t, c, lease) // fails
	}
	for i, m := range members {
		if i != hanging {
			m.failHandshakesAfter(0)
		}
	}
	for began := time.Now(); time.Since(began) < time.Minute; {
		time.Sleep(pause)
		if readOnce(t, c, lease) == nil {
			return
		}
	}
	t.Error("each read has failed")
}

func TestRefusedConnectionsEndThePausesOfAnOverload(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, c, lease := connectToBusyMembers(t, 1)
		m := members[0]
		renewForOneMinute := func() {
			for began := time.Now(); time.Since(began) < time.Minute; {
				_ = renewLikeLock(t, c, lease) // fails
			}
		}
		m.failHandshakesAfter(5 * time.Second)
		dropConnections(m)
		renewForOneMinute()
		m.failHandshakesAfter(0)
		m.kill()
		renewForOneMinute()
		m.start()
		expectRenewalWithin(t, c, lease, 2*time.Second)
	})
}

// A client that gets responses needs its next handshake in time, however many have been late.
func TestSlowClientMovesToMemberWhoseHandshakesWereLate(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, c, lease := connectToBusyMembers(t, 2)
		members[0].slowDown(1500 * time.Millisecond)
		members[1].failHandshakesAfter(5 * time.Second)
		dials := delayDials(members, func(int64) time.Duration { return 0 })
		for began := time.Now(); dials.Load() < 5 && time.Since(began) < 5*time.Minute; {
			if err := renewLikeLock(t, c, lease); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		members[1].failHandshakesAfter(0)
		time.Sleep(5 * time.Second) // until the last handshake has failed
		members[0].silence()
		expectRenewalWithin(t, c, lease, 4600*time.Millisecond)
	})
}

func TestRenewalSurvivesProxyThatNoticesFailureLate(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, c, lease := connectToBusyMembers(t, 1)
		proxy := members[0]
		proxy.failHandshakesAfter(1050 * time.Millisecond)
		dropConnections(proxy)
		time.AfterFunc(4*time.Second, func() { proxy.failHandshakesAfter(0) })
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()
		if _, err := c.KeepAlive(ctx, lease); err != nil {
			t.Error(err)
		}
	})
}

func expectRenewalWithin(t *testing.T, c *client.Client, lease kv.LeaseID, limit time.Duration) {
	t.Helper()
	began := time.Now()
	for renewLikeLock(t, c, lease) != nil && time.Since(began) <= limit {
	}
	if took := time.Since(began); took > limit {
		t.Fatalf("no renewal has succeeded after %v, want at most %v", took, limit)
	}
}

// Packets that do not arrive are no load for a member.
func TestClientThatWasCutOffReturnsSoon(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members, c, lease := connectToBusyMembers(t, 3)
		healed := time.Now().Add(2 * time.Minute)
		dials := delayDials(members, func(int64) time.Duration {
			if time.Now().Before(healed) {
				return time.Hour
			}
			return 0
		})
		dropConnections(members[0])
		for time.Now().Before(healed) {
			_ = renewLikeLock(t, c, lease) // fails
		}
		if n := dials.Load(); n < 20 {
			t.Errorf("the client has begun only %d connections, want one per 5 s", n)
		}
		expectRenewalWithin(t, c, lease, 10*time.Second)
	})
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
