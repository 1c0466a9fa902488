package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

var (
	deployments = flag.Int("deployments", 1, "number of deployments of each kind")
	rounds      = flag.Int("rounds", 2, "number of rounds from one copy to five and back")
	election    = flag.Duration("election-timeout", 2*time.Second, "election timeout of the copies; the default suits a busy machine")
)

type instance struct {
	*cluster.Process
	name, peer string
	client     *client.Client
}

// site runs copies of the program with TLS and tokens.
type site struct {
	t       *testing.T
	dir     string
	env     []string
	token   string
	roots   *x509.CertPool
	started int
	running atomic.Pointer[[]*instance]
	writes  cluster.Writes
}

func newSite(t *testing.T, env ...string) *site {
	s := &site{t: t, dir: t.TempDir(), token: kv.NewSecretToken(), roots: x509.NewCertPool()}
	s.running.Store(new([]*instance))
	keys := filepath.Join(s.dir, "keys")
	_, err := certs.NewAuthority(keys, "test", 1000*24*time.Hour)
	must(t, err)
	authority, err := os.ReadFile(filepath.Join(keys, "ca.pem"))
	must(t, err)
	s.roots.AppendCertsFromPEM(authority)
	must(t, os.WriteFile(filepath.Join(keys, "secret"), []byte(concord.NewSecret()), 0o600))
	must(t, os.WriteFile(filepath.Join(keys, "root.token"), []byte(s.token), 0o600))
	s.env = append(env, "CONCORD_ENV=prod", "CONCORD_SECRET_FILE=keys/secret", "CONCORD_ROOT_TOKEN_FILE=keys/root.token",
		"CONCORD_TLS_AUTHORITY=keys", "CONCORD_NO_MULTICAST=true", "CONCORD_GOSSIP_ADDR=127.0.0.1:0", "CONCORD_DNS_ADDR=off",
		"CONCORD_ELECTION_TIMEOUT="+election.String())
	return s
}

// add starts copies with new names, and waits until they are ready.
func (s *site) add(count int) {
	t, old := s.t, *s.running.Load()
	all := slices.Clone(old)
	for range count {
		s.started++
		next := &instance{name: fmt.Sprint("app", s.started), peer: loopback.For(t)}
		all = append(all, next)
		clients := loopback.For(t)
		env := slices.Concat(s.env, []string{
			"CONCORD_NAME=" + next.name, "CONCORD_DATA_DIR=" + next.name, "CONCORD_PEER_ADDR=" + next.peer,
			"CONCORD_CLIENT_ADDR=" + clients, "CONCORD_JOIN=" + all[0].peer,
		})
		if len(old) == 0 {
			env = append(env, fmt.Sprint("CONCORD_BOOTSTRAP_EXPECT=", count))
		} else {
			env = append(env, "CONCORD_JOIN_ONLY=true")
		}
		var err error
		next.client, err = client.New(client.Config{Endpoints: []string{clients}, Token: s.token, TLS: &tls.Config{RootCAs: s.roots}})
		must(t, err)
		next.Process, err = cluster.Start(exampleCommand(t, "", s.dir, env...), "")
		must(t, err)
		number := s.started
		t.Cleanup(func() {
			_ = next.client.Close()
			next.Kill()
			if t.Failed() && number > s.started-9 {
				t.Log(next.Output())
			}
		})
	}
	for _, next := range all[len(old):] {
		_, err := next.WaitFor(regexp.MustCompile(next.name + " is ready"))
		must(t, err)
	}
	s.running.Store(&all)
}

// stop ends count copies at the same time, and deletes their data. first is the position of the
// oldest of them.
func (s *site) stop(first, count int) {
	all := *s.running.Load()
	var stops sync.WaitGroup
	for _, old := range all[first : first+count] {
		stops.Go(func() {
			if err := errors.Join(old.Terminate(), old.client.Close(), os.RemoveAll(filepath.Join(s.dir, old.name))); err != nil {
				s.t.Error(old.name, err)
			}
		})
	}
	s.running.Store(new(slices.Delete(slices.Clone(all), first, first+count)))
	stops.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// startLoad writes through the running copies until the test ends.
func (s *site) startLoad() {
	var load sync.WaitGroup
	for i := range 3 {
		load.Go(func() {
			for cluster.Pause(s.t.Context(), 5*time.Millisecond) == nil {
				all := *s.running.Load()
				ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
				_ = s.writes.Put(ctx, all[i%len(all)].client) // only acknowledged writes must survive
				cancel()
			}
		})
	}
	s.t.Cleanup(func() {
		load.Wait()
		s.t.Logf("%d copies, %d acknowledged writes", s.started, s.writes.Acknowledged())
	})
}

// check waits until the cluster has its shape and has acknowledged a new write. It then looks for
// all acknowledged writes.
func (s *site) check(survives, maxMembers int) {
	s.t.Helper()
	c := (*s.running.Load())[0].client
	before := s.writes.Acknowledged()
	cluster.Until(s.t, "the shape and the data of the cluster", func(ctx context.Context) error {
		status, err := c.ClusterStatus(ctx)
		if err != nil || status.Health.Survives != survives || len(status.Members) > maxMembers {
			return fmt.Errorf("%d members, %s (%v)", len(status.Members), status.Health.Summary, err)
		}
		if s.writes.Acknowledged() == before {
			return errors.New("no write has succeeded")
		}
		return s.writes.Check(ctx, c)
	})
}

// TestDeployments runs rolling and blue/green deployments under load, without a command of an
// operator.
func TestDeployments(t *testing.T) {
	need.Long(t)
	for _, leave := range []bool{false, true} {
		t.Run(fmt.Sprint("leave-on-stop=", leave), func(t *testing.T) {
			s := newSite(t, fmt.Sprint("CONCORD_LEAVE_ON_STOP=", leave))
			s.add(3)
			s.startLoad()
			for i := range 2 * *deployments {
				batch := []int{1, 3}[i%2]
				for range 3 / batch {
					s.add(batch)
					s.stop(0, batch)
				}
				if leave {
					s.check(1, 3)
				} else {
					s.check(1, s.started) // stopped copies remain learners for three days
				}
			}
		})
	}
}

// TestScaling scales from one copy to five and back. The oldest or the newest copies stop, together
// or one by one.
func TestScaling(t *testing.T) {
	need.Long(t)
	s := newSite(t, "CONCORD_LEAVE_ON_STOP=true")
	s.add(1)
	s.startLoad()
	for i := range *rounds {
		s.add(4)
		s.check(1, 5)
		batch := []int{4, 1}[i%2]
		for range 4 / batch {
			s.stop(i/2%2, batch)
		}
		s.check(0, 1)
	}
}
