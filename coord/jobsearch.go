package coord

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// Each lost claim is a write to the log, so workers must not all try the same job. Those of one
// process agree through a [SharedClaims]. Those of different processes choose at random from a
// window: the first few free jobs. The window has one job, unless the worker keeps losing claims.

// A search for a job reads claimPage keys at first. Each further page is twice as large, up to
// maxClaimPage, because many delayed jobs can precede the first available job.
const (
	claimPage    = 64
	maxClaimPage = 4096
)

// windowMemory is how long a worker remembers its window. After a longer job, it starts at the
// oldest job again.
const windowMemory = 2 * time.Second

// attemptPatience is how long a search waits for a concurrent attempt of this process before it
// tries the same job.
const attemptPatience = time.Second

// errTaken means that another worker has claimed or finished a job.
var errTaken = errors.New("another worker was faster")

// contention is the size of a worker's window. Its first step, from 0 to 1, does not widen the
// window, so that an occasional conflict does not change the order of the jobs.
type contention int

func (c contention) window() int            { return max(1, int(c)) }
func (c contention) afterLoss() contention  { return min(max(1, 4*c), maxClaimPage) }
func (c contention) afterClaim() contention { return c / 2 }

// recentContention is the contention after a worker's last claim.
type recentContention struct {
	level contention
	at    time.Time
}

// claimFunc tries to claim a job. It returns errTaken if another worker was faster, and nil without
// an error if the job has no attempts left.
type claimFunc func(ctx context.Context, entry string) (*Job, error)

// claim claims an available job. If no job is available, it returns nil and the revision after
// which the caller must watch for new jobs.
func (q *Queue) claim(ctx context.Context, try claimFunc) (*Job, kv.Revision, error) {
	s := jobSearch{queue: q, shared: q.claims}
	last := q.contention.Load()
	if last != nil && time.Since(last.at) < windowMemory {
		s.level = last.level
	}
	q.claims.beginSearch()
	defer q.claims.endSearch()
	for {
		own, other, at, err := s.choose(ctx)
		noneIsFree := own == nil && other == nil
		if err != nil || noneIsFree {
			return nil, at, err
		}
		if own == nil {
			s.await(ctx, other)
			continue
		}
		j, err := s.attempt(ctx, own, try)
		switch {
		case errors.Is(err, errTaken):
			s.level = s.level.afterLoss()
			s.hasLost = true
		case err != nil:
			return nil, 0, err
		case j != nil:
			q.contention.Store(&recentContention{level: s.level.afterClaim(), at: time.Now()})
			return j, 0, nil
		}
	}
}

// jobSearch is the state of one call of [Queue.claim].
type jobSearch struct {
	queue   *Queue
	shared  *SharedClaims
	level   contention
	hasLost bool
}

// choose reads the queue, and begins an attempt for a free job. If concurrent attempts have all
// free jobs, it returns one of them as other. at is the revision of the first page: a watch from
// there misses no job that becomes available while later pages are read.
func (s *jobSearch) choose(ctx context.Context) (own, other *claimAttempt, at kv.Revision, _ error) {
	q := s.queue
	free := freeJobs{seen: s.shared.endedAttempts()}
	window := s.level.window()
	from, limit := "", int64(max(claimPage, window))
	for own == nil && !free.complete {
		res, err := q.store.Txn(ctx, kv.Txn{Success: []kv.Op{q.page(queuekey.Jobs, from, limit), q.page(queuekey.Claims, from, limit)}})
		if err != nil {
			return nil, nil, 0, err
		}
		jobs, claims := res.Ops[0].Range, res.Ops[1].Range
		if at == 0 {
			at = res.Revision
			seemsAlone := len(claims.KVs) == 0 && !s.hasLost
			if seemsAlone {
				window = 1
			}
		}
		entries, next := q.unclaimed(ctx, jobs, claims)
		free.entries = append(free.entries, entries...)
		free.complete = next == ""
		own, other = s.shared.begin(&free, window)
		from = next
		limit = min(2*limit, maxClaimPage)
	}
	return own, other, at, nil
}

// page returns a read of the keys of jobs or claims, beginning at an entry.
func (q *Queue) page(kind, from string, limit int64) kv.Op {
	prefix := []byte(q.name + kind)
	r := kv.Range{Key: slices.Concat(prefix, []byte(from)), End: kv.Prefix(prefix), Limit: limit, KeysOnly: true, NoCount: true}
	return kv.Op{Kind: kv.OpRange, Range: &r}
}

func (s *jobSearch) attempt(ctx context.Context, own *claimAttempt, try claimFunc) (*Job, error) {
	defer s.shared.end(own)
	return try(ctx, own.entry)
}

// await waits for the end of a concurrent attempt, whose job remains free if it fails. If that
// takes too long, the search stops giving way to other attempts.
func (s *jobSearch) await(ctx context.Context, other *claimAttempt) {
	select {
	case <-other.done:
	case <-ctx.Done(): // the next read returns the error
	case <-time.After(attemptPatience):
		s.shared = new(SharedClaims)
	}
}

// unclaimed returns the jobs in one page of the queue that no worker has claimed. The page of jobs
// and the page of claims must start at the same job.
//
// next is the start of the next page, or "" after the last page. Both results omit the queue's key
// prefix.
func (q *Queue) unclaimed(ctx context.Context, jobs, claims *kv.RangeResult) (free []string, next string) {
	jobPrefix, claimPrefix := len(q.name)+len(queuekey.Jobs), len(q.name)+len(queuekey.Claims)
	claimed := map[string]bool{}
	lastClaim := ""
	for _, k := range claims.KVs {
		lastClaim = string(k.Key[claimPrefix:])
		claimed[lastClaim] = true
	}
	for _, k := range jobs.KVs {
		entry := string(k.Key[jobPrefix:])
		if claims.More && entry > lastClaim { // the page of claims ends earlier if a client has deleted claimed jobs
			return free, entry
		}
		if !claimed[entry] && q.isJob(ctx, &k) {
			free = append(free, entry)
		}
		if jobs.More {
			next = pageStartAfter(entry)
		}
	}
	return free, next
}

// pageStartAfter returns where a listing of jobs continues after the given entry.
func pageStartAfter(entry string) string {
	parent, _, nested := strings.Cut(entry, "/")
	if nested {
		// An entry such as "a/b" belongs to a nested queue, so skip everything under "a/".
		return string(kv.Prefix([]byte(parent + "/")))
	}
	return entry + "\x00"
}
