package migrate

import (
	"context"
	"errors"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// age adds more revisions to s than the headroom covers.
func age(t *testing.T, s kv.Store) {
	for range headroom + 10 {
		put(t, s, "other")
	}
}

func TestRevisionsDoNotGoBack(t *testing.T) {
	from, to := model(), model()
	grant(t, from, 7)
	age(t, from)
	put(t, from, "k/earlier", kv.WithLease(7))
	plan := Plan{Prefix: []byte("k/")}
	start(t, from, to, plan, false)
	put(t, from, "k/copied")
	c := start(t, from, to, plan, true)
	age(t, from)
	put(t, from, "k/followed")
	follow(t, c, from)
	age(t, from)
	put(t, from, "k/backlog")
	catchUp(t, c)
	res := must(c.Finish(t.Context()))
	source, target := allKeys(t, from), allKeys(t, to)
	if res.Obstacle != "" || len(target.KVs) != 4 {
		t.Fatalf("got %+v and the keys %v", res, readKeys(t, to, ""))
	}
	for i, k := range target.KVs {
		if old := source.KVs[i].ModRevision; k.CreateRevision <= old {
			t.Errorf("%s has the revision %d, want more than %d", k.Key, k.CreateRevision, old)
		}
	}
	for _, err := range to.Watch(t.Context(), kv.WatchRequest{Key: []byte("k/backlog"), Start: source.Revision + 1}) {
		if !errors.Is(err, kv.ErrCompacted) {
			t.Errorf("a resumed watch got %v, want ErrCompacted", err)
		}
		break
	}
	must(start(t, from, to, plan, true).Finish(t.Context()))
	if got := allKeys(t, to).Revision; got != target.Revision {
		t.Errorf("a second import changed the revision from %d to %d", target.Revision, got)
	}
}

func TestTargetWithDataIsNotCompacted(t *testing.T) {
	for _, own := range []string{"a", "k/own", "z", kv.ReservedPrefix + "services/web/1"} {
		for _, early := range []bool{true, false} {
			from, to := model(), model()
			put(t, from, "k/1")
			if early {
				put(t, to, own)
			}
			c := start(t, from, to, Plan{Prefix: []byte("k/"), Delete: true}, true)
			if !early {
				put(t, to, own)
			}
			res := must(c.Finish(t.Context()))
			old, err := to.Range(t.Context(), kv.Range{Key: []byte(own), Revision: 1})
			if raised := old.Revision > headroom; res.Obstacle != OwnData || err != nil || raised == early {
				t.Errorf("key %s, early %v: got %+v, revision %d, %v", own, early, res, old.Revision, err)
			}
		}
	}
}

func TestResumedImportIsRaised(t *testing.T) {
	from, to := model(), model()
	put(t, from, "deleted")
	start(t, from, to, Plan{}, true)
	must(kv.Delete(t.Context(), from, "deleted"))
	res := must(start(t, from, to, Plan{Delete: true}, true).Finish(t.Context()))
	if got := readKeys(t, to, ""); res.Obstacle != "" || len(got) > 0 {
		t.Errorf("got %+v and the keys %v, want no obstacle and no keys", res, got)
	}
}

func TestOtherValueIsOwnDataUnlessAnImportIsUnfinished(t *testing.T) {
	for unfinished, want := range map[bool]Obstacle{false: OwnData, true: ""} {
		from, to := model(), model()
		put(t, from, "k=old")
		put(t, to, "k=old")
		if unfinished {
			start(t, from, to, Plan{}, true)
		}
		put(t, from, "k=new")
		res := must(start(t, from, to, Plan{}, true).Finish(t.Context()))
		_, err := to.Range(t.Context(), kv.Range{Key: []byte("k"), Revision: 1})
		if res.Obstacle != want || errors.Is(err, kv.ErrCompacted) != unfinished {
			t.Errorf("unfinished %v: got %+v, and %v for the history", unfinished, res, err)
		}
	}
}

func TestImportWithExtraKeysIsFinished(t *testing.T) {
	from, to := model(), model()
	c := start(t, from, to, Plan{}, true)
	put(t, to, "own")
	if res := must(c.Finish(t.Context())); len(res.Extra) != 1 || res.Obstacle != OwnData {
		t.Errorf("without Delete: got %+v, want the extra key", res)
	}
	res := must(start(t, from, to, Plan{Delete: true}, true).Finish(t.Context()))
	if _, err := to.Range(t.Context(), kv.Range{Key: []byte("own"), Revision: 1}); res.Obstacle != OwnData || err != nil {
		t.Errorf("with Delete: got %+v, and %v for the history", res, err)
	}
}

// withoutCompaction is a target that does not permit compactions.
type withoutCompaction struct{ kv.Store }

func (withoutCompaction) Compact(context.Context, kv.Revision) (kv.Header, error) {
	return kv.Header{}, kv.ErrPermissionDenied
}

func TestObstaclesDoNotPreventTheCopy(t *testing.T) {
	for want, rev := range map[Obstacle]kv.Revision{NotPermitted: 5, TooFarBehind: 2 * maxRaise} {
		to := withoutCompaction{model()}
		c := New(Plan{From: &Consul{index: rev, keys: []kv.KeyValue{{Key: []byte("a")}}}, To: to})
		must(c.RaiseRevision(t.Context(), func(kv.Revision) {}))
		err := c.Run(t.Context())
		if res := must(c.Finish(t.Context())); err != nil || res.Obstacle != want || len(readKeys(t, to, "")) != 1 {
			t.Errorf("got %+v, %v; want one key, and the obstacle %q", res, err, want)
		}
	}
}
