package registry

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// supervisor maintains the service registry on the leader. For example, it records which service
// instances are healthy or have crashed. It does not save its progress, so a new leader examines
// all keys again.
type supervisor struct {
	member Member
	mirror *mirror
	log    *slog.Logger
}

// followLeadership turns the maintenance of the service registry on when this member becomes the
// leader, and off when it steps down. It runs until ctx ends.
func (s *supervisor) followLeadership(ctx context.Context) {
	m := s.mirror
	for view := range s.member.Follow(ctx) {
		m.mu.Lock()
		if view.Role != kv.LeaderRole {
			m.forSupervisor, m.changedServices = nil, nil
		} else if m.forSupervisor == nil {
			m.forSupervisor, m.changedServices = map[servicekey.Ref]bool{}, map[string]bool{}
			m.markAll()
		}
		m.mu.Unlock()
	}
}

// markAll marks all services, health checks and crashed instances as changed, so that the leader's
// [supervisor] examines them again. The caller holds m.mu.
func (m *mirror) markAll() {
	m.markAllChecks()
	m.markAllCrashes()
	for name := range m.services { // the order has no effect
		mark(m.changedServices, name)
	}
	signal(m.wakeSupervisor)
}

// run updates the state of the service instances whenever their keys change, until ctx ends. It
// retries failed updates.
func (s *supervisor) run(ctx context.Context) {
	for failing := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-s.mirror.wakeSupervisor:
		}
		err := s.step(ctx)
		attempts.Record(ctx, "the update of service instances", err)
		if err != nil && !failing && ctx.Err() == nil && kv.CodeOf(err) != kv.Unavailable {
			s.log.Warn("cannot update the state of service instances; retrying", "error", err)
		}
		failing = err != nil
		if failing && retry.Sleep(ctx, retryPause) {
			s.mirror.mu.Lock()
			s.mirror.markAll()
			s.mirror.mu.Unlock()
		}
	}
}

// step processes all changes since the last step.
func (s *supervisor) step(ctx context.Context) error {
	m := s.mirror
	var ops, crashOps []kv.Op
	retentions := map[string]retention{}
	m.mu.Lock()
	for name := range m.changedServices { // the order has no effect
		if r := m.planRetention(name); len(r.ops) > 0 {
			retentions[name] = r
		}
	}
	for ref := range m.forSupervisor { // the order has no effect
		ops = append(ops, m.planCheck(ref)...)
		crashOps = append(crashOps, m.planCrash(ref)...)
	}
	if m.forSupervisor != nil { // new sets, because an emptied large map is slow to iterate
		m.forSupervisor, m.changedServices = map[servicekey.Ref]bool{}, map[string]bool{}
	}
	m.mu.Unlock()
	if err := s.retain(ctx, retentions); err != nil {
		return err
	}
	if _, err := s.write(ctx, ops); err != nil {
		return err
	}
	_, err := s.write(ctx, crashOps) // last, because a refusal must not block the writes that direct the traffic
	return err
}

// retain executes the writes that planRetention has prepared. If most instances of a service fail
// at once, these writes let clients keep discovering the failed instances for a limited time.
func (s *supervisor) retain(ctx context.Context, retentions map[string]retention) error {
	// Collect the writes for all services and execute them together, because one network failure
	// can affect many services at once.
	var ops, puts []kv.Op
	for _, r := range retentions { // the order has no effect
		if r.starts {
			puts = append(puts, r.ops...)
		} else {
			ops = append(ops, r.ops...)
		}
	}
	rev, err := s.write(ctx, append(ops, puts...)) // the puts are last, so that rev is a revision that the mirror receives
	if err != nil {
		return err
	}
	for name, r := range retentions { // the order has no effect
		if r.starts {
			s.log.Warn("mass failure: clients receive the last healthy instances of the service for at most five minutes",
				"service", name, "failed", r.failed, "instances", r.total)
		} else if r.ends {
			s.log.Info("the mass failure of a service has ended", "service", name)
		}
	}
	// Wait until the supervisor's in-memory copy of the registry contains these writes. With an
	// outdated copy, the supervisor could repeat the writes, or wrongly conclude that a failed
	// service has recovered.
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	for len(puts) > 0 && s.mirror.currentRevision() < rev && retry.Sleep(ctx, time.Millisecond) {
	}
	return nil
}

func (m *mirror) currentRevision() kv.Revision {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.revision
}

const (
	maxBatch     = 1000
	writeTimeout = 5 * time.Second
)

// write executes operations in as few transactions as the limits of the member allow. It returns
// the revision of the last transaction.
func (s *supervisor) write(ctx context.Context, ops []kv.Op) (rev kv.Revision, err error) {
	limits := s.member.Limits().WithDefaults()
	// Skip keys that are too long, because they would make the whole transaction fail. This can
	// happen if a service instance is registered under a key of the maximum length. The key for its
	// health state is even longer.
	ops = slices.DeleteFunc(ops, func(op kv.Op) bool {
		_, err := limits.CheckTxn(&kv.Txn{Success: []kv.Op{op}})
		return errors.Is(err, kv.ErrKeyTooLarge)
	})
	size := max(1, min(maxBatch, limits.Ops, int(limits.RequestBytes/(2*service.MaxValue))))
	for batch := range slices.Chunk(ops, size) {
		ctx, cancel := context.WithTimeout(ctx, writeTimeout)
		res, err := s.member.Txn(ctx, kv.Txn{Success: batch})
		cancel()
		if err != nil {
			return 0, err
		}
		rev = res.Revision
	}
	return rev, nil
}
