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

// A gap is a range of revisions that is missing from the journal of a member. Members can have
// different gaps, for example because their disks differ in size. A member therefore asks the other
// members before it reports that records do not exist.

// askOthers sends a request to the other members in parallel, and returns these members and their
// responses. It omits members that have never started, and those for which skip returns true. A
// failed request has a nil response.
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

// silentPause is how long queries skip a member after it has failed to respond, so that they do not
// wait for it again.
const silentPause = 10 * time.Second

// isSilent reports whether a member has failed to respond within silentPause. It forgets all older
// failures, so that those of removed members do not accumulate.
func (s *Service) isSilent(id kv.MemberID) bool {
	for other, since := range s.silent.Range {
		if time.Since(since.(time.Time)) >= silentPause {
			s.silent.CompareAndDelete(other, since)
		}
	}
	_, silent := s.silent.Load(id)
	return silent
}

// isLocal reports whether the gap g in the history may be local to this member, so that other
// members may still have the records.
func isLocal(g kv.HistoryGap) bool { return g.Reason == kv.GapExpired || g.Reason == kv.GapMissing }

// nameHolders finds the members that have the history records which are missing here. For each
// missing range, it sets Holder and HolderAddr to the member that has the most.
//
// Only revisions in [from, to] count. An upper bound of 0 means no limit.
func (s *Service) nameHolders(ctx context.Context, gaps []kv.HistoryGap, from, to kv.Revision) {
	if !slices.ContainsFunc(gaps, isLocal) {
		return
	}
	members, responses := s.askOthers(ctx, journalCall{GapsOf: s.machine.History().ID}, s.isSilent)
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

// revisionsOutside counts the revisions in this member's history gap g that lie outside the gaps of
// another member. The other member can supply these revisions.
func revisionsOutside(g kv.HistoryGap, others []kv.HistoryGap) kv.Revision {
	n := g.To - g.From + 1
	for _, o := range others {
		if o.Series == g.Series {
			n -= max(0, min(g.To, o.To)-max(g.From, o.From)+1)
		}
	}
	return n
}

// search is a query for the changes to a range of keys, up to a given revision.
type search struct {
	Key      []byte      `json:"key"`
	End      []byte      `json:"end"`
	Revision kv.Revision `json:"revision"`
}

// find reports whether this member's journal contains a change that matches r. The second result is
// true if the journal lacks records that other members may have.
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

// mayHaveRecords reports whether the journal of any member may contain a change that matches r. If
// in doubt, it returns true.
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
