package etcdapi_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func campaign(name, value string, lease int64) func(lockpb.Message) {
	return func(m lockpb.Message) { named(name, lease)(m); m.With("value", []byte(value)) }
}

func byLeader(leader lockpb.Message, value string) func(lockpb.Message) {
	return func(m lockpb.Message) {
		m.With("leader", leader)
		if value != "" {
			m.With("value", []byte(value))
		}
	}
}

func electionOf(name string) func(lockpb.Message) {
	return func(m lockpb.Message) { m.With("name", []byte(name)) }
}

// waitingReads is a store whose linearizable reads end only with their context, and with the error
// that a member returns then.
type waitingReads struct {
	*kvtest.Model
	began chan struct{}
}

func (s *waitingReads) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if r.Level == kv.Eventual {
		return s.Model.Range(ctx, r)
	}
	close(s.began)
	<-ctx.Done()
	return kv.RangeResult{}, kv.ErrTimeout
}

func TestInterruptedReadNamesTheCause(t *testing.T) {
	for _, cause := range []string{"no leader", "server stopped"} {
		t.Run(cause, func(t *testing.T) {
			store := &waitingReads{Model: model(), began: make(chan struct{})}
			var lost atomic.Bool
			leader := func() kv.MemberID {
				if lost.Load() {
					return 0
				}
				return leaderID()
			}
			g, conn := serveAPI(t, store, leader, options{gate: gate.Config{NoLeader: 20 * time.Millisecond}})
			s := &lockClient{t: t, conn: conn, schema: lockpb.New(), store: store.Model}
			result := make(chan error, 1)
			go func() {
				_, err := s.call(metadata.AppendToOutgoingContext(t.Context(), "hasleader", "true"), "Leader", electionOf("e"))
				result <- err
			}()
			<-store.began
			if cause == "no leader" {
				lost.Store(true)
			} else {
				g.Close()
			}
			wantStatus(t, <-result, codes.Unavailable, "etcdserver: "+cause)
		})
	}
}

func TestElection(t *testing.T) {
	s := newLockClient(t)
	_, err := s.call(t.Context(), "Leader", electionOf("e"))
	wantStatus(t, err, codes.Unknown, "election: no leader")
	first, second := s.grantLease(), s.grantLease()
	leader, _ := s.mustCall("Campaign", campaign("e", "one", first)).Sub("leader")
	if string(leader.Bytes("key")) != "e/"+hex(first) || leader.Int64("rev") != 2 || leader.Int64("lease") != first || string(leader.Bytes("name")) != "e" {
		t.Errorf("the leader is %v", leader)
	}
	waiting := s.start(t.Context(), "Campaign", "e/"+hex(second), campaign("e", "two", second))
	s.mustCall("Proclaim", byLeader(leader, "still one"))
	if kv, _ := s.mustCall("Leader", electionOf("e")).Sub("kv"); string(kv.Bytes("value")) != "still one" {
		t.Errorf("the leader has the wrong key %v", kv)
	}
	// A leader that campaigns again changes its value.
	s.mustCall("Campaign", campaign("e", "one again", first))
	if kv, _ := s.mustCall("Leader", electionOf("e")).Sub("kv"); string(kv.Bytes("value")) != "one again" {
		t.Errorf("the leader has the wrong key %v", kv)
	}
	s.mustCall("Resign", byLeader(leader, ""))
	if got := <-waiting; got.err != nil {
		t.Fatal(got.err)
	}
	_, err = s.call(t.Context(), "Proclaim", byLeader(leader, "x"))
	wantStatus(t, err, codes.Unknown, "election: not leader")
	s.mustCall("Resign", byLeader(leader, "")) // not an error
	if kv, _ := s.mustCall("Leader", electionOf("e")).Sub("kv"); string(kv.Bytes("value")) != "two" {
		t.Errorf("the leader has the wrong key %v", kv)
	}
}

func TestElectionErrors(t *testing.T) {
	s := newLockClient(t)
	for _, method := range []string{"Proclaim", "Resign"} {
		_, err := s.call(t.Context(), method, func(lockpb.Message) {})
		wantStatus(t, err, codes.Unknown, `"leader" field must be provided`)
	}
	_, err := s.call(t.Context(), "Campaign", campaign("e", "v", 99))
	wantStatus(t, err, codes.Unknown, "etcdserver: requested lease not found")
	// A candidate whose key was deleted is not elected.
	first, second := s.grantLease(), s.grantLease()
	s.mustCall("Campaign", campaign("e", "one", first))
	waiting := s.start(t.Context(), "Campaign", "e/"+hex(second), campaign("e", "two", second))
	s.delete([]byte("e/" + hex(second)))
	s.delete([]byte("e/" + hex(first)))
	wantStatus(t, (<-waiting).err, codes.Unknown, "election: not leader")
}

func TestCampaignCanceled(t *testing.T) {
	s := newLockClient(t)
	first, second := s.grantLease(), s.grantLease()
	s.mustCall("Campaign", campaign("e", "one", first))
	ctx, cancel := context.WithCancel(t.Context())
	waiting := s.start(ctx, "Campaign", "e/"+hex(second), campaign("e", "two", second))
	cancel()
	<-waiting
	s.waitKey("e/"+hex(second), false)
}

// TestObserve checks that Observe sends every value in order, also after a
// change of the leader and after compactions.
func TestObserve(t *testing.T) {
	s := newLockClient(t)
	observe := s.schema.Election.Methods().ByName("Observe")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	stream, err := s.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, lockpb.FullMethod(observe))
	if err != nil {
		t.Fatal(err)
	}
	in := lockpb.NewMessage(observe.Input()).With("name", []byte("e"))
	if err := stream.SendMsg(in.Interface()); err != nil {
		t.Fatal(err)
	}
	want := func(value string) {
		t.Helper()
		m := lockpb.NewMessage(observe.Output())
		if err := stream.RecvMsg(m.Interface()); err != nil {
			t.Fatal(err)
		}
		kv, _ := m.Sub("kv")
		header, _ := m.Sub("header")
		if string(kv.Bytes("value")) != value || header.Int64("revision") < kv.Int64("mod_revision") {
			t.Fatalf("%v, want %s", m, value)
		}
	}
	lease := s.grantLease()
	key := []byte("e/" + hex(lease))
	leader, _ := s.mustCall("Campaign", campaign("e", "one", lease)).Sub("leader")
	want("one")
	for _, value := range []string{"two", "three"} {
		s.mustCall("Proclaim", byLeader(leader, value))
		want(value)
	}
	if _, err := s.store.Compact(t.Context(), kv.Revision(put(t, s.store, "other", "x"))); err != nil {
		t.Fatal(err)
	}
	s.mustCall("Proclaim", byLeader(leader, "four"))
	want("four")
	// The next leader has written its value before the last value of the current one.
	second := s.grantLease()
	waiting := s.start(t.Context(), "Campaign", "e/"+hex(second), campaign("e", "six", second))
	s.mustCall("Proclaim", byLeader(leader, "five"))
	want("five")
	s.delete(key)
	want("six")
	if got := <-waiting; got.err != nil {
		t.Fatal(got.err)
	}
	s.delete([]byte("e/" + hex(second)))
	s.mustCall("Campaign", campaign("e", "seven", s.grantLease()))
	want("seven")
}
