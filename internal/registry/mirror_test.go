package registry

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// history writes keys to a mirror, and is the member of this mirror.
type history struct {
	Member
	mirror   *mirror
	revision kv.Revision
	expiry   kv.Revision // the revision of the last expiry
	old      kv.Revision // the last revision that is older than failureWindow
}

func newHistory() *history {
	h := new(history)
	h.mirror = newMirror(h, false)
	return h
}

func (h *history) IsExpiry(rev kv.Revision) bool { return rev == h.expiry }

func (h *history) Status() kv.Status { return kv.Status{} }

func (h *history) LocalMembers() []kv.Member { return []kv.Member{{ID: 1}, {ID: 2}} }

func (h *history) RevisionAt(kv.Time) kv.Revision { return h.old }

// set writes a key at the next revision. An empty value deletes the key.
func (h *history) set(key []byte, value string) {
	h.revision++
	name, keys := string(key[len(servicekey.Root):]), map[string]kv.KeyValue{}
	if value != "" {
		keys[name] = kv.KeyValue{Key: key, Value: []byte(value), CreateRevision: h.revision, ModRevision: h.revision}
	}
	h.mirror.apply(&keymirror.View{Revision: h.revision, Keys: keys, Changed: []string{name}}, false)
}

const instanceValue = `{"address":"10.0.0.1","port":80}`

// TestDeregistrationsAreForgotten checks the memory of a service that always has a recent failure.
func TestDeregistrationsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory()
		for i := range 1000 {
			crashed, stopped := servicekey.Ref{Service: "web", ID: fmt.Sprint("a", i)}, servicekey.Ref{Service: "web", ID: fmt.Sprint("b", i)}
			h.set(crashed.InstanceKey(), instanceValue)
			h.set(stopped.InstanceKey(), instanceValue)
			h.expiry = h.revision + 1
			h.set(crashed.InstanceKey(), "")
			h.set(stopped.InstanceKey(), "")
			time.Sleep(failureWindow / 3) // at most four recent failures, which are not a mass failure
		}
		if got := len(h.mirror.services["web"].failures.deregistered); got > 10 {
			t.Errorf("the mirror contains %d deregistered instances, want at most 10", got)
		}
	})
}

// TestRemovalComparesInstance checks that a delayed removal cannot delete a later instance with the
// same ID.
func TestRemovalComparesInstance(t *testing.T) {
	h, ref := newHistory(), servicekey.Ref{Service: "web", ID: "a"}
	h.set(ref.InstanceKey(), instanceValue)
	h.set(ref.CheckKey(), `{"url":"tcp://10.0.0.1:80"}`)
	h.set([]byte(servicekey.Checkers+"1"), `{}`)
	h.set(ref.VoteKey("1"), `{"check":2,"state":"down","remove":true}`)
	ops := h.mirror.planCheck(ref)
	if len(ops) != 1 || !slices.ContainsFunc(ops[0].Txn.Compare, func(c kv.Compare) bool {
		return string(c.Key) == string(ref.InstanceKey()) && c.Target == kv.CompareCreate && c.Number == 1
	}) {
		t.Errorf("got %d operations, want one deletion that compares the create revision of the instance", len(ops))
	}
}

// TestReplayedFailures checks that DNS reports no mass failure if a member applies old failures at
// once.
func TestReplayedFailures(t *testing.T) {
	for old, want := range map[kv.Revision]int{0: 6, 100: 1} {
		synctest.Test(t, func(t *testing.T) {
			h := newHistory()
			h.old = old
			for i := range 6 {
				h.set(servicekey.Ref{Service: "web", ID: fmt.Sprint(i)}.InstanceKey(), instanceValue)
			}
			for i := range 5 {
				h.expiry = h.revision + 1
				h.set(servicekey.Ref{Service: "web", ID: fmt.Sprint(i)}.InstanceKey(), "")
			}
			if got := (dnsSource{h.mirror}).Service("web"); len(got.Endpoints) != want || got.MassFailure != (want > 1) {
				t.Errorf("with old revisions up to %d: got %+v, want %d endpoints", old, got, want)
			}
		})
	}
}

// TestMemberWithoutChecks checks that a member with Config.NoChecks receives no checks, and that
// its ports are known.
func TestMemberWithoutChecks(t *testing.T) {
	h := newHistory()
	h.set([]byte(servicekey.Checkers+"1"), `{}`)
	h.set([]byte(servicekey.Checkers+"2"), `{"ports":[8600],"no_checks":true}`)
	if got := h.mirror.assigned(servicekey.Ref{}); !slices.Equal(got, []string{"1"}) || len(h.mirror.checkers["2"].Ports) != 1 {
		t.Errorf("got the assigned members %v and the ports %v, want only member 1 and one port", got, h.mirror.checkers["2"].Ports)
	}
}

func TestCheckerOfAnotherClusterIsIgnored(t *testing.T) {
	h := newHistory()
	h.set([]byte(servicekey.Checkers+"1"), `{}`)
	h.set([]byte(servicekey.Checkers+"9"), `{}`)
	if got := h.mirror.assigned(servicekey.Ref{}); !slices.Equal(got, []string{"1"}) {
		t.Errorf("got the assigned members %v, want only member 1", got)
	}
}

// TestRemovalWaitsForMassFailure checks that Check.RemoveAfter removes no instance that clients
// still receive.
func TestRemovalWaitsForMassFailure(t *testing.T) {
	h, ref := newHistory(), servicekey.Ref{Service: "web", ID: "0"}
	h.set([]byte(servicekey.Checkers+"1"), `{}`)
	for _, state := range []string{"up", "down"} {
		for i := range 6 {
			one := servicekey.Ref{Service: "web", ID: fmt.Sprint(i)}
			if state == "up" {
				h.set(one.InstanceKey(), instanceValue)
				h.set(one.CheckKey(), `{"url":"tcp://10.0.0.1:80"}`)
			}
			h.set(one.HealthKey(), `{"state":"`+state+`"}`)
		}
	}
	h.set(ref.VoteKey("1"), `{"check":3,"state":"down","remove":true}`)
	if ops := h.mirror.planCheck(ref); len(ops) > 0 {
		t.Error("the instance is removed before its copy is stored")
	}
	h.set(ref.RetainedKey(), instanceValue)
	if ops := h.mirror.planCheck(ref); len(ops) > 0 {
		t.Error("the retained instance is removed")
	}
	h.mirror.forSupervisor = map[servicekey.Ref]bool{}
	h.set(ref.RetainedKey(), "")
	if ops := h.mirror.planCheck(ref); len(ops) != 1 || !h.mirror.forSupervisor[ref] {
		t.Error("the instance is not removed after the mass failure")
	}
}

// TestNextLeaderRecordsExpiry checks that a follower remembers a recent expiry, but none from the
// replay of its log.
func TestNextLeaderRecordsExpiry(t *testing.T) {
	for old, want := range map[kv.Revision]int{0: 1, 100: 0} {
		h, ref := newHistory(), servicekey.Ref{Service: "web", ID: "a"}
		h.set(ref.InstanceKey(), instanceValue)
		h.old, h.expiry = old, h.revision+1
		h.set(ref.InstanceKey(), "")
		h.mirror.forSupervisor = map[servicekey.Ref]bool{}
		h.mirror.markAll()
		if got := len(h.mirror.planCrash(ref)); got != want || !h.mirror.forSupervisor[ref] {
			t.Errorf("with old revisions up to %d: got %d operations for the marked instances %v, want %d", old, got, h.mirror.forSupervisor, want)
		}
	}
}
