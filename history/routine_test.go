package history_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// listed returns the changes of do that are not routine traffic. It omits the entries of jobs and
// the leases of locks.
func (f *fixture) listed(do func()) (all []string) {
	q := kv.HistoryQuery{Audit: true, HideRoutine: true, Author: "alice", MinRevision: f.node.Status().Revision + 1}
	do()
	for page, err := range history.Pages(f.ctx, f.Client, q) {
		f.check(err)
		for _, r := range page.Records {
			for _, c := range r.Changes {
				all = append(all, fmt.Sprint(strings.Split(string(c.Key), "/")[:2], c.New != nil))
			}
		}
	}
	slices.Sort(all)
	return all
}

func TestEditsOfJobsAreNotRoutine(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 100 << 10} { // a large job and its claim are in different blocks of the journal
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			f := start(t)
			q := coord.NewQueue(f.Client, "q", coord.MaxAttempts(2), coord.TTL(time.Hour))
			take := func() *coord.Job {
				j, err := q.Next(f.ctx)
				f.check(err)
				return j
			}
			add := func() { f.ok(q.Add(f.ctx, make([]byte, size))) }
			first := func() coord.JobInfo {
				for j, err := range q.Jobs(f.ctx) {
					f.check(err)
					return j
				}
				panic("the queue is empty")
			}
			failTwice := func() { f.check(take().Return(f.ctx)); f.check(take().Return(f.ctx)) }
			f.equal(f.listed(func() { add(); f.check(take().Done(f.ctx)); add(); failTwice() }), "[]")
			f.equal(f.listed(func() { f.check(q.Retry(f.ctx, first())) }), "[[q dead] false [q dead] false [q jobs] true]")
			f.equal(f.listed(func() { failTwice(); f.check(q.Discard(f.ctx, first())) }), "[[q dead] false [q dead] false]")

			add()
			f.equal(f.listed(func() { f.write("q/jobs/" + first().Entry() + "=edited") }), "[[q jobs] true]")
			var deleted kv.Revision
			f.equal(f.listed(func() { deleted = f.write("-q/jobs/") }), "[[q jobs] false]")
			f.equal(f.listed(func() {
				plan, err := history.PlanUndo(f.ctx, f.Client, history.UndoRequest{Revisions: []kv.Revision{deleted}})
				f.check(err)
				f.ok(plan.Commit(f.ctx))
			}), "[[q jobs] true]")

			add()
			running := []*coord.Job{take(), take()}
			f.equal(f.listed(func() { f.write("-q/") }), "[[q jobs] false [q jobs] false]")
			for _, j := range running {
				_ = j.Lock().Release(f.ctx) // the lock is lost
			}
		})
	}
}

func TestInterventionsAreNotRoutine(t *testing.T) {
	t.Parallel()
	f := start(t)
	register := func(address string) kv.LeaseID {
		lease, err := f.Grant(f.ctx, kv.Grant{TTL: time.Hour})
		f.check(err)
		f.ok(service.PutWithLease(f.ctx, f.Client, service.Instance{Service: "web", ID: "a", Address: address, Port: 80}, lease.ID))
		return lease.ID
	}
	f.equal(f.listed(func() {
		register("192.0.2.1")
		f.ok(service.DeregisterWithLease(f.ctx, f.Client, "web", "a", register("192.0.2.1")))
		register("192.0.2.1")
	}), "[]")
	f.equal(f.listed(func() { register("192.0.2.2") }), "[[_concord services] true]")
	f.equal(f.listed(func() { f.check(service.Deregister(f.ctx, f.Client, "web", "a")) }), "[[_concord services] false]")

	lease, err := f.Grant(f.ctx, kv.Grant{TTL: time.Hour})
	f.check(err)
	f.equal(f.listed(func() {
		f.ok(f.Txn(f.ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: fmt.Appendf(nil, "a/b/%x", int64(lease.ID)), Lease: lease.ID}}}))
		f.check(coord.Break(f.ctx, f.Client, "a/b"))
	}), "[[a b] false]")
}
