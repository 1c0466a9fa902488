package server_test

import (
	"crypto/rand"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// remoteListener makes its connections appear to come from another machine.
type remoteListener struct {
	net.Listener
	from net.IP
}

type remoteConn struct {
	net.Conn
	from net.IP
}

func (l remoteListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return remoteConn{conn, l.from}, nil
}

func (c remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.from, Port: 1} }

// loginClient logs in from one address. The users u0 to u19 have the password of alice.
type loginClient struct {
	t    *testing.T
	auth pb.AuthClient
}

const (
	rightPassword                              = "pw-alice"
	loggedIn, wrongPassword, passwordUnchecked = codes.OK, codes.InvalidArgument, codes.ResourceExhausted
)

func startLogins(t *testing.T) (there, elsewhere, here loginClient) {
	m := startDefaultMember(t)
	m.must(m.node.AddUser(t.Context(), kv.NewUser{Name: "root", Hash: cheapHashes["pw-root"]}))
	m.must(m.node.AddRole(t.Context(), "root"))
	m.must(m.node.GrantRole(t.Context(), "root", "root"))
	for i := range 20 {
		m.must(m.node.AddUser(t.Context(), kv.NewUser{Name: fmt.Sprint("u", i), Hash: cheapHashes[rightPassword]}))
	}
	m.must(m.node.EnableAuth(t.Context()))
	addrs, _ := start(t, m.node, m.node, server.Config{Listeners: []net.Listener{
		remoteListener{virtual.Listen(t), net.IPv4(192, 0, 2, 1)}, remoteListener{virtual.Listen(t), net.IPv4(192, 0, 2, 2)},
	}})
	from := func(i int) loginClient {
		return loginClient{t, pb.NewAuthClient(dial(t, addrs[i].String(), insecure.NewCredentials()))}
	}
	return from(0), from(1), from(2)
}

func (c loginClient) try(user int, password string) codes.Code {
	_, err := c.auth.Authenticate(c.t.Context(), &pb.AuthenticateRequest{Name: fmt.Sprint("u", user), Password: password})
	return status.Code(err)
}

func (c loginClient) expect(user int, password string, want codes.Code) (delay time.Duration) {
	c.t.Helper()
	began := time.Now()
	if got := c.try(user, password); got != want {
		c.t.Fatalf("u%d with the password %q: got %v, want %v", user, password, got, want)
	}
	return time.Since(began).Truncate(10 * time.Millisecond)
}

func TestNumbersOfWrongPasswords(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		there, elsewhere, here := startLogins(t)
		for i := 1; i <= 10; i++ {
			if delay := here.expect(0, guess(), wrongPassword); (delay > 0) != (i > 5) {
				t.Errorf("attempt %d: got a delay of %v, want one only after 5 attempts", i, delay)
			}
		}
		time.Sleep(15*time.Minute - time.Second/2)
		for _, want := range []time.Duration{time.Second, 0} { // the first delay passes the 15 min
			if delay := here.expect(0, rightPassword, loggedIn); delay != want {
				t.Errorf("got a delay of %v, want %v", delay, want)
			}
		}
		for range 10 {
			there.expect(0, guess(), wrongPassword)
		}
		for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
			time.Sleep(seconds*time.Second - time.Millisecond)
			there.expect(0, rightPassword, passwordUnchecked)
			time.Sleep(time.Millisecond)
			there.expect(0, guess(), wrongPassword)
		}
		if delay := there.expect(1, rightPassword, loggedIn) + elsewhere.expect(0, rightPassword, loggedIn); delay != 0 {
			t.Errorf("another user, or another address: got a delay of %v, want none", delay)
		}
		time.Sleep(15*time.Minute + time.Second)
		for user := range 8 + 10 {
			there.expect(user, guess(), wrongPassword)
		}
		there.expect(8, rightPassword, passwordUnchecked)
		there.expect(7, rightPassword, loggedIn)
		for range 18 {
			here.expect(19, guess(), wrongPassword)
		}
	})
}

// guess returns a new wrong password.
func guess() string { return rand.Text() }

func TestOutdatedPasswordDoesNotBlockTheRightOne(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		there, _, _ := startLogins(t)
		for range 20 {
			there.expect(0, "outdated", wrongPassword)
			there.expect(0, rightPassword, loggedIn)
		}
	})
}

func TestNumbersOfParallelLogins(t *testing.T) {
	for _, c := range []struct {
		password func() string
		result   codes.Code
		want     int64
	}{{func() string { return rightPassword }, loggedIn, 60}, {guess, wrongPassword, 10}} {
		virtual.Subtest(t, c.result.String(), func(t *testing.T) {
			there, _, _ := startLogins(t)
			var checked atomic.Int64
			var running sync.WaitGroup
			for range 60 {
				running.Go(func() {
					if there.try(0, c.password()) == c.result {
						checked.Add(1)
					}
				})
			}
			running.Wait()
			if checked.Load() != c.want {
				t.Errorf("got %d checked passwords, want %d", checked.Load(), c.want)
			}
		})
	}
}
