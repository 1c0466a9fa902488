package workloads

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// scene is a store with its examiner. It counts the bytes of the values that are read.
type scene struct {
	*concord.Node
	t         *testing.T
	examiner  Examiner
	members   []kv.Member
	read      int
	frozen    kv.Revision
	reelected bool
}

func inScene(t *testing.T, test func(ctx context.Context, s *scene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Node: concordtest.Start(t, 1, concord.Timing(100*time.Millisecond, 500*time.Millisecond)).Node(0), t: t}
		s.examiner = Examiner{Leases: s.Node, Cluster: s}
		test(t.Context(), s)
	})
}

func (s *scene) Members(context.Context) ([]kv.Member, error) { return s.members, nil }

func (s *scene) Status() kv.Status {
	status := s.Node.Status()
	if s.reelected {
		status.Term += 2
	}
	return status
}

func (s *scene) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Revision = cmp.Or(r.Revision, s.frozen)
	res, err := s.Node.Range(ctx, r)
	for _, k := range res.KVs {
		s.read += len(k.Value)
	}
	return res, err
}

func (s *scene) check(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *scene) put(key, value string) { s.check(kv.Put(s.t.Context(), s.Node, key, value)) }

// setHealth freezes the reads, because the registry deletes a health state without a check.
func (s *scene) setHealth(state string, instanceKeys ...[]byte) {
	ops := []kv.Op{{Kind: kv.OpPut, Key: shop.HealthKey(), Value: servicekey.HealthValue{State: state, Reason: "CANARY"}.Value()}}
	for _, key := range instanceKeys {
		ops = append(ops, kv.Op{Kind: kv.OpPut, Key: key, Value: []byte(instance)})
	}
	res, err := s.Txn(s.t.Context(), kv.Txn{Success: ops})
	s.check(res, err)
	s.frozen = res.Revision
}

// enter adds a lock key whose lease nobody renews.
func (s *scene) enter(name, value string) kv.LeaseID {
	lease, err := s.Grant(s.t.Context(), kv.Grant{TTL: 4 * time.Minute})
	s.check(lease, err)
	s.check(kv.Put(s.t.Context(), s.Node, fmt.Sprintf("%s/%x", name, int64(lease.ID)), value, kv.WithLease(lease.ID)))
	return lease.ID
}

// want matches the findings after a pause. Only their details may contain CANARY.
func (s *scene) want(pause time.Duration, pattern string) {
	s.t.Helper()
	time.Sleep(pause)
	s.read = 0
	found, err := s.examiner.Examine(s.t.Context(), s)
	s.check(found, err)
	text := ""
	for _, f := range found {
		text += fmt.Sprintf("%s: %v detail: %s\n", f.Severity, f, f.Detail)
		if f.Key == "" || strings.Contains(f.Subject+f.String(), "CANARY") {
			s.t.Errorf("the finding reveals too much: %#v", f)
		}
	}
	if !regexp.MustCompile(pattern).MatchString(text) {
		s.t.Errorf("got %q, want %q", text, pattern)
	}
}

func (s *scene) wantReadBelow(limit int) {
	s.t.Helper()
	if s.read >= limit {
		s.t.Errorf("read %d bytes of values, want less than %d", s.read, limit)
	}
}

const (
	nothing  = "^$"
	instance = `{"address":"192.0.2.1","port":80}`
)

var shop = servicekey.Ref{Service: "shop", ID: "a"}

func TestDetailOfRejection(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.put(wiring.ReadersPrefix+"a", `{"name":"web","instance":"CANARY1","rejected":2,"reason":"CANARY2"}`)
		s.want(0, "could not apply.*detail: .*CANARY1.*CANARY2")
	})
}

func TestDetailOfMassFailure(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.setHealth("down", shop.InstanceKey())
		s.want(0, "such as a; repair.*'concord service ls --all shop' detail: 192.0.2.1:80: CANARY")
		s.setHealth("down", shop.RetainedKey())
		s.want(0, "clients still receive failed addresses")
	})
}

func TestFailingAndDeadJob(t *testing.T) {
	inScene(t, func(ctx context.Context, s *scene) {
		q := coord.NewQueue(s.Node, "mails", coord.MaxAttempts(7))
		s.check(q.Add(ctx, make([]byte, 1000)))
		fail := func() {
			j, err := q.Next(ctx)
			s.check(j, err)
			s.check(nil, j.Fail(ctx, "CANARY"))
		}
		for range 6 {
			s.want(10*time.Second, nothing)
			fail()
		}
		s.want(0, nothing)
		s.want(10*time.Second, "warning: .*keep failing.*6 attempts.*detail: .*CANARY")
		s.wantReadBelow(1000)
		fail()
		s.want(0, "1 dead.*detail: .*CANARY")
		s.wantReadBelow(1000)
	})
}

func TestOnlyLongWaitsAreFindings(t *testing.T) {
	inScene(t, func(ctx context.Context, s *scene) {
		q := coord.NewQueue(s.Node, "mails")
		for range 3 {
			s.check(q.Add(ctx, make([]byte, 1000)))
		}
		s.want(0, nothing)
		s.want(longWait, "info: .*has a backlog")
		for _, age := range []string{"20s", "40s"} {
			j, err := q.Next(ctx)
			s.check(j, err)
			defer func() { s.check(nil, j.Done(ctx)) }()
			s.want(20*time.Second, "has been running for "+age+`.*detail: .*process \d+ on`)
			s.wantReadBelow(1000)
		}
	})
}

func TestLoopbackInstance(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.put(string(shop.InstanceKey()), `{"address":"127.0.0.1","port":80}`)
		for _, addr := range []string{"127.0.0.1:1", "127.0.0.2:1", "192.0.2.1:1", "192.0.2.1:2"} {
			s.members = append(s.members, kv.Member{PeerAddrs: []string{addr}})
		}
		s.want(0, nothing)
		s.members = append(s.members, kv.Member{PeerAddrs: []string{"192.0.2.2:1"}})
		s.want(0, "info: .*loopback.*detail: 127.0.0.1:80")
	})
}

func TestInvalidRegistration(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.put(string(shop.InstanceKey()), instance)
		s.put(service.Prefix+"shop/b", `{"address":"CANARY:80"}`)
		s.want(0, "info: .*invalid.*detail: .*shop/b.*CANARY")
	})
}

func TestCheckWithoutResult(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.setHealth("unknown", shop.InstanceKey())
		s.want(0, nothing)
		s.want(longWait, "info: .*no result.*detail: .*CANARY")
	})
}

func TestSharedInstanceID(t *testing.T) {
	inScene(t, func(ctx context.Context, s *scene) {
		in := service.Instance{Service: "shop", ID: "a", Address: "192.0.2.1", Port: 80}
		s.check(service.Put(ctx, s.Node, in, time.Hour)) // as after a crash, the lease remains
		register := func() *service.Registration {
			in.Port++
			r, err := service.Register(ctx, s.Node, in)
			s.check(r, err)
			s.want(0, nothing)
			return r
		}
		first := register()
		s.want(longWait, nothing)
		second := register()
		s.check(s.Compact(ctx, s.Status().Revision))
		s.want(longWait, "info: .*same ID.*detail: .*81")
		s.check(nil, first.Close(ctx))
		s.want(0, nothing)
		s.check(nil, second.Close(ctx))
	})
}

func TestStandbyOfALockIsNoFinding(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.enter("scheduler", `{"concord_lock":"exclusive"}`)
		s.enter("scheduler", "")
		s.want(0, nothing)
		s.want(longWait, nothing)
	})
}

func TestAgesEndWithLeadership(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.setHealth("unknown", shop.InstanceKey())
		s.want(0, nothing)
		s.reelected = true
		s.want(longWait, nothing)
		s.want(longWait, "no result")
	})
}

func TestFlappingServiceKeepsItsReason(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		for range 3 {
			s.setHealth("down", shop.InstanceKey())
			s.want(0, "instances down")
			s.setHealth("up", shop.InstanceKey())
			s.want(0, "")
		}
		s.want(0, "flapping.*detail: .*CANARY")
	})
}

func TestOnlyInstanceIsInvalid(t *testing.T) {
	inScene(t, func(_ context.Context, s *scene) {
		s.put(string(shop.InstanceKey()), `{"address":"192.0.2.1","port":"http"}`)
		s.want(0, nothing)
		s.want(shortWait, "no usable instance.*detail: .*shop")
	})
}
