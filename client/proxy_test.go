package client_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// connectThroughProxy returns members, and a client whose only endpoint is a TCP proxy. The proxy
// gives each connection to the next member.
func connectThroughProxy(t *testing.T, count int, cfg client.Config) ([]*busyMember, *client.Client) {
	node := concordtest.Start(t, 1).Node(0)
	var members []*busyMember
	for range count {
		members = append(members, startBusyMember(t, node, 0))
	}
	proxy := virtual.Listen(t)
	t.Cleanup(func() { _ = proxy.Close() })
	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for i := 0; ; i++ {
			conn, err := proxy.Accept()
			if err != nil {
				return
			}
			upstream, err := virtual.Dial(t.Context(), members[i%count].address())
			if err != nil {
				_ = conn.Close()
				continue
			}
			go relay(upstream, conn)
			go relay(conn, upstream)
		}
	}()
	cfg.Endpoints = []string{proxy.Addr().String()}
	return members, open(t, cfg)
}

// holdLease returns the context of a lease with the default TTL.
func holdLease(t *testing.T, c *client.Client) context.Context {
	lease, err := coord.NewLease(t.Context(), c, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lease.Close(context.Background()) })
	return lease.Context()
}

func TestLeaseBehindProxySurvivesHangAfterSlowness(t *testing.T) {
	for _, slow := range []time.Duration{10 * time.Second, 40 * time.Second} {
		for _, gap := range []time.Duration{4 * time.Second, 12 * time.Second} {
			virtual.Subtest(t, fmt.Sprint(slow, " ", gap), func(t *testing.T) {
				members, c := connectThroughProxy(t, 3, client.Config{})
				lease := holdLease(t, c)
				members[0].slowDown(2500 * time.Millisecond)
				time.Sleep(slow)
				members[0].slowDown(0)
				time.Sleep(gap)
				if members[1].totalWork() > 0 {
					t.Error("the client has replaced a connection that delivers data")
				}
				members[0].silence()
				time.Sleep(15 * time.Second)
				if lease.Err() != nil {
					t.Error(context.Cause(lease))
				}
			})
		}
	}
}

func TestLeaseBehindProxySurvivesThreeHangs(t *testing.T) {
	for offset := range time.Duration(4) {
		virtual.Subtest(t, fmt.Sprint(offset*250*time.Millisecond), func(t *testing.T) {
			members, c := connectThroughProxy(t, 4, client.Config{})
			for _, m := range members {
				m.slowDown(100 * time.Millisecond)
			}
			time.Sleep(offset * 250 * time.Millisecond) // relative to the client's checks
			lease := holdLease(t, c)
			for i, m := range members[:3] {
				m.silence()
				time.Sleep(10 * time.Second)
				if lease.Err() != nil {
					t.Fatalf("failure %d: %v", i+1, context.Cause(lease))
				}
			}
		})
	}
}

func TestProxyGivesNewConnectionToPausedMember(t *testing.T) {
	virtual.Subtest(t, "first call", func(t *testing.T) {
		members, c := connectThroughProxy(t, 3, client.Config{})
		members[0].pause(time.Minute)
		time.Sleep(time.Millisecond) // so that the call's timers do not coincide with the client's
		began := time.Now()
		if err := readOnce(t, c, 0); err != nil || time.Since(began) > 3*time.Second {
			t.Errorf("the read has taken %v, with the error %v", time.Since(began), err)
		}
	})
	virtual.Subtest(t, "holder after a failed attempt", func(t *testing.T) {
		members, c := connectThroughProxy(t, 7, client.Config{})
		lease := holdLease(t, c)
		members[1].kill()
		members[2].pause(time.Minute)
		time.Sleep(20 * time.Second)
		members[0].kill()
		time.Sleep(15 * time.Second)
		if lease.Err() != nil {
			t.Error(context.Cause(lease))
		}
	})
	virtual.Subtest(t, "holder", func(t *testing.T) {
		members, c := connectThroughProxy(t, 3, client.Config{})
		lease := holdLease(t, c)
		members[1].pause(time.Minute)
		members[0].kill()
		time.Sleep(15 * time.Second)
		if lease.Err() != nil {
			t.Error(context.Cause(lease))
		}
	})
}

func TestConnectTimeoutLimitsTheWaitForHandshake(t *testing.T) {
	expectEarlyError := func(t *testing.T, call func() error) {
		began := time.Now()
		if err := call(); err == nil || time.Since(began) > 3*time.Second {
			t.Errorf("the call has taken %v, with the error %v", time.Since(began), err)
		}
	}
	virtual.Subtest(t, "gRPC after a response", func(t *testing.T) {
		members, c := connectThroughProxy(t, 1, client.Config{ConnectTimeout: time.Second})
		if err := readOnce(t, c, 0); err != nil {
			t.Fatal(err)
		}
		members[0].kill()
		members[0].start()
		members[0].pause(time.Minute)
		time.Sleep(time.Second)
		expectEarlyError(t, func() error { return readOnce(t, c, 0) })
	})
	virtual.Subtest(t, "HTTPS", func(t *testing.T) {
		m := startBusyMember(t, concordtest.Start(t, 1).Node(0), 0)
		m.pause(time.Minute)
		c := open(t, client.Config{Endpoints: []string{"https://" + m.address()}, ConnectTimeout: time.Second})
		expectEarlyError(t, func() error {
			_, err := c.ClusterStatus(t.Context())
			return err
		})
	})
}
