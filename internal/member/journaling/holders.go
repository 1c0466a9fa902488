package journaling

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/kv"
)

// Members have different gaps, for example because their disks differ. Before a member reports that records do not exist,
// it therefore asks the others.

// askOthers sends a call to the members that have started, at the same time. The response of a member is nil after an error.
func (s *Service) askOthers(ctx context.Context, call journalCall, skip func(kv.MemberID) bool) ([]kv.Member, []*Response) {
	members := slices.DeleteFunc(s.machine.Members(), func(m kv.Member) bool { return m.ID == s.host.ID || m.Name == "" || skip(m.ID) })
	responses := make([]*Response, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		group.Go(func() { responses[i], _ = s.host.CallMember(ctx, m, Request{Journal: call}) })
	}
	group.Wait()
	return members, responses
}

// silentPause is the time for which queries do not wait again for a member that has not responded.
const silentPause = 10 * time.Second

// isLocal reports whether a gap may exist only on this member, so that other members can have its records.
func isLocal(g kv.HistoryGap) bool { return g.Reason == kv.GapExpired || g.Reason == kv.GapMissing }

// nameHolders adds to each gap the member that has most of its records between two revisions. to can be 0 for no bound.
func (s *Service) nameHolders(ctx context.Context, gaps []kv.HistoryGap, from, to kv.Revision) {
	if !slices.ContainsFunc(gaps, isLocal) {
		return
	}
	members, responses := s.askOthers(ctx, journalCall{GapsOf: s.machine.History().ID}, func(id kv.MemberID) bool {
		since, ok := s.silent.Load(id)
		return ok && time.Since(since.(time.Time)) < silentPause
	})
	most := make([]kv.Revision, len(gaps))
	for i, m := range members {
		if responses[i] == nil {
			if ctx.Err() == nil {
				s.silent.Store(m.ID, time.Now())
			}
			continue
		}
		for k, g := range gaps {
			g.From = max(g.From, from)
			g.To = min(g.To, cmp.Or(to, g.To))
			held := revisionsOutside(g, responses[i].Gaps)
			if isLocal(g) && held > most[k] {
				most[k] = held
				gaps[k].Holder = m.Name
				gaps[k].HolderAddr = cmp.Or(m.ClientAddrs...)
			}
		}
	}
}

// revisionsOutside returns the number of revisions of g that are in no other gap of its series.
func revisionsOutside(g kv.HistoryGap, others []kv.HistoryGap) kv.Revision {
	n := g.To - g.From + 1
	for _, o := range others {
		if o.Series == g.Series {
			n -= max(0, min(g.To, o.To)-max(g.From, o.From)+1)
		}
	}
	return n
}

// search selects the changes of a range of keys up to a revision.
type search struct {
	Key      []byte      `json:"key"`
	End      []byte      `json:"end"`
	Revision kv.Revision `json:"revision"`
}

// find reports whether this member has a selected change, and otherwise whether other members can have one.
func (s *Service) find(ctx context.Context, r *search) (found, elsewhere bool, _ error) {
	q := kv.HistoryQuery{Key: r.Key, End: r.End, MaxRevision: r.Revision, NoChanges: true, Limit: 1}
	for {
		page, err := s.journal.Records(ctx, &q, new(journal.Viewer))
		found = len(page.Records) > 0
		elsewhere = elsewhere || slices.ContainsFunc(page.Gaps, isLocal)
		q.Continue = page.Continue
		if err != nil || found || q.Continue == "" {
			return found, elsewhere, err
		}
	}
}

// mayHaveRecords returns false only if it is certain that no member has a selected change.
func (s *Service) mayHaveRecords(ctx context.Context, r *search) bool {
	found, elsewhere, err := s.find(ctx, r)
	if found || err != nil {
		return true
	}
	if !elsewhere {
		return false
	}
	_, responses := s.askOthers(ctx, journalCall{Search: r}, func(kv.MemberID) bool { return false })
	return slices.ContainsFunc(responses, func(r *Response) bool { return r == nil || r.Found })
}
