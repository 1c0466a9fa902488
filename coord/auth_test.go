package coord

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// To use the lock NAME, a user needs only the permission to read and write the keys that start with
// NAME/.
func TestPermissions(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, ctx := c.Node(0), t.Context()
		rights := kv.Permission{Access: kv.ReadWriteAccess, Key: []byte("locks/"), End: kv.Prefix([]byte("locks/"))}
		var errs []error
		for _, step := range []func() (kv.Header, error){
			func() (kv.Header, error) { return s.AddUser(ctx, kv.NewUser{Name: "root", Password: "p"}) },
			func() (kv.Header, error) { return s.AddRole(ctx, "root") },
			func() (kv.Header, error) { return s.GrantRole(ctx, "root", "root") },
			func() (kv.Header, error) { return s.AddUser(ctx, kv.NewUser{Name: "ann", Password: "p"}) },
			func() (kv.Header, error) { return s.AddRole(ctx, "locks") },
			func() (kv.Header, error) { return s.GrantPermission(ctx, "locks", rights) },
			func() (kv.Header, error) { return s.GrantRole(ctx, "ann", "locks") },
			func() (kv.Header, error) { return s.EnableAuth(ctx) },
		} {
			_, err := step()
			errs = append(errs, err)
		}
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		ann := kv.WithCaller(ctx, kv.Caller{User: "ann", AuthRevision: s.Auth().Revision})
		other := mustAcquire(t, s, "locks/other") // of the program itself, whose lease ann cannot use
		err := Do(ann, s, "locks/deploy", func(ctx context.Context) error {
			retry.Sleep(ctx, 3*DefaultTTL)
			return ctx.Err()
		})
		if err != nil {
			t.Errorf("lock with permission: %v", err)
		}
		start := time.Now()
		wantError(t, "lock without permission", Do(ann, s, "deploy", nil), kv.ErrPermissionDenied)
		if took := time.Since(start); took > time.Second {
			t.Errorf("the error took %v", took)
		}
		mustRelease(t, other)
		if left, err := s.Leases(ctx); err != nil || len(left.IDs) > 1 {
			t.Errorf("%d leases remain, error %v; want at most the shared one", len(left.IDs), err)
		}
	})
}

// A waiting client continues after a compaction of the history.
func TestCompaction(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		first := mustAcquire(t, s, "deploy")
		next := startWaiter(t.Context(), s, "deploy")
		time.Sleep(time.Second) // the holder watches its key now
		for range 3 {
			res, err := s.Put(t.Context(), "k", "v")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.Compact(t.Context(), res.Revision); err != nil {
				t.Fatal(err)
			}
		}
		if !next.waiting() || first.Context().Err() != nil {
			t.Error("the compaction ended the lock or the wait")
		}
		mustRelease(t, first)
		mustRelease(t, next.get(t))
	})
}
