package journaling

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

type (
	// Request asks another member for the contents or the status of its journal, the files that
	// store the history of key changes.
	Request struct {
		Journal journalCall `json:"journal"`
	}
	journalCall struct {
		List *journal.ListRequest `json:"list,omitempty"`
		// File and Offset request a part of a file.
		File   string `json:"file,omitempty"`
		Offset int64  `json:"offset,omitempty"`
		// PurgedOf, if not 0, is the ID of a journal ([machine.History.ID]). It asks the receiver
		// how many purge commands it has completed in that journal.
		PurgedOf uint64 `json:"purged_of,string,omitempty"`
		// MissingOf, if not 0, asks the receiving member which journal records it still has to copy
		// from its peers. The value identifies the journal; see [machine.History.ID].
		MissingOf uint64 `json:"missing_of,string,omitempty"`
		// GapsOf, if not 0, asks the receiving member which ranges are missing from its copy of the
		// change history. The value is the [machine.History.ID] of that history.
		GapsOf uint64  `json:"gaps_of,string,omitempty"`
		Search *search `json:"search,omitempty"`
	}
	// Response is the response to a [Request].
	Response struct {
		Member  kv.MemberID           `json:"member,string"`
		Listing journal.Listing       `json:"listing,omitzero"`
		Data    []byte                `json:"data,omitempty"`
		Purged  uint64                `json:"purged,omitempty"`
		Missing []journal.ListRequest `json:"missing,omitempty"`
		Gaps    []kv.HistoryGap       `json:"gaps,omitempty"`
		Found   bool                  `json:"found,omitempty"`
	}
)

// Serve responds to the request of another member.
func (s *Service) Serve(ctx context.Context, r Request) (response Response, err error) {
	response.Member = s.host.ID
	switch call := r.Journal; {
	case call.PurgedOf != 0:
		response.Purged = s.journal.Purged(call.PurgedOf)
	case s.host.Path.Quarantined():
		err = kv.ErrQuarantined
	case call.MissingOf != 0:
		response.Missing, err = s.journal.Missing(call.MissingOf)
	case call.GapsOf != 0 && call.GapsOf == s.machine.History().ID:
		var status kv.HistoryStatus
		status, err = s.journal.Status()
		response.Gaps = status.Gaps
	case call.Search != nil:
		response.Found, _, err = s.find(ctx, call.Search)
	case call.List != nil:
		response.Listing, err = s.journal.List(ctx, *call.List)
	default:
		response.Data, err = s.journal.ReadFile(ctx, call.File, call.Offset)
	}
	return response, err
}

// peerJournal implements [journal.Peer] for another member.
type peerJournal struct {
	s     *Service
	id    kv.MemberID
	addrs []string
}

func (p *peerJournal) call(ctx context.Context, call journalCall) (r Response, err error) {
	for len(p.addrs) > 0 {
		err = p.s.host.CallAddr(ctx, p.addrs[0], Request{Journal: call}, &r)
		succeeded := err == nil && r.Member == p.id
		refused := errors.As(err, new(*kv.Error))
		if succeeded || refused {
			return r, err
		}
		p.addrs = p.addrs[1:] // outdated or unreachable
	}
	return Response{}, errors.Join(errors.New("no address of the member responds"), err)
}

func (p *peerJournal) List(ctx context.Context, r journal.ListRequest) (journal.Listing, error) {
	response, err := p.call(ctx, journalCall{List: &r})
	return response.Listing, err
}

func (p *peerJournal) ReadFile(ctx context.Context, name string, offset int64) ([]byte, error) {
	response, err := p.call(ctx, journalCall{File: name, Offset: offset})
	return response.Data, err
}

// peerJournals returns the journals of the other members. The leader's journal comes last. Members
// that have never started are omitted.
func (s *Service) peerJournals() (peers []journal.Peer) {
	leader := s.host.Leader()
	for _, m := range s.machine.Members() {
		if m.ID == s.host.ID || m.Name == "" {
			continue
		}
		p := &peerJournal{s: s, id: m.ID, addrs: slices.Compact(s.host.PeerAddrs(m))}
		if m.ID == leader {
			peers = append(peers, p)
		} else {
			peers = slices.Insert(peers, 0, journal.Peer(p))
		}
	}
	return peers
}

// maxFillPause is the longest pause between failed attempts to fetch missing journal records from
// other members.
const maxFillPause = time.Minute

// Fill closes the gaps in this member's change history, by copying the missing history records from
// other members.
func (s *Service) Fill(ctx context.Context) error {
	var next time.Time
	var pause time.Duration
	var missing int64
	for {
		changed := s.machine.ConfigChanged()
		if now := s.journal.Stats().Missing; now != missing {
			missing = now
			pause = 0
			next = time.Time{}
		}
		if missing > 0 && s.replayed() && !time.Now().Before(next) {
			peers := s.peerJournals()
			for s.journal.Fill(ctx, peers) {
				s.journal.Expire(s.machine.Status().Time)
			}
			pause = backoff.Next(pause, time.Second, maxFillPause)
			missing = s.journal.Stats().Missing
			next = time.Now().Add(pause)
		}
		var tick <-chan time.Time
		if s.machine.History().Enabled {
			tick = wakeup.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick:
		}
	}
}

const (
	// purgeWait limits how long a purge waits until the members have rewritten their files, in
	// multiples of [peercall.Unit].
	purgeWait = 3
	purgePoll = 25 * time.Millisecond
)

// awaitPurge waits for a limited time until all members have completed the requested purges, which
// erase old values from the change history h. It returns the members that have not finished in
// time.
func (s *Service) awaitPurge(ctx context.Context, h *machine.History) []kv.Member {
	wait := purgeWait * peercall.Unit(s.host.ElectionTimeout)
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the caller must still receive the result
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	members := slices.DeleteFunc(s.machine.Members(), func(m kv.Member) bool { return m.Name == "" })
	done := make([]bool, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		group.Go(func() {
			for {
				done[i] = s.purgedBy(ctx, m, h.ID) >= h.PurgeCount
				if done[i] {
					return
				}
				select {
				case <-ctx.Done():
					return
				case <-time.After(purgePoll):
				}
			}
		})
	}
	group.Wait()
	var pending []kv.Member
	for i, m := range members {
		if !done[i] {
			pending = append(pending, m)
		}
	}
	return pending
}

// purgedBy asks member m how many purges (erasures of old values) it has completed. The ID selects
// the change history; see [machine.History.ID]. The result is 0 if m does not respond.
func (s *Service) purgedBy(ctx context.Context, m kv.Member, id uint64) uint64 {
	if m.ID == s.host.ID {
		return s.journal.Purged(id)
	}
	r, err := s.host.CallMember(ctx, m, Request{Journal: journalCall{PurgedOf: id}})
	if err != nil {
		return 0
	}
	return r.Purged
}

const (
	// handoverWait limits how long RemoveMember waits for the remaining members to copy the history
	// records that only the departing member has, in multiples of [peercall.Unit].
	handoverWait = 3
	handoverPoll = 100 * time.Millisecond
)

// AwaitHandover waits until the given member can be removed without losing history records. After a
// timeout, it returns an error.
//
// A replaced member can hold the only copy of some records, because its successor becomes a voter
// before it has copied them.
func (s *Service) AwaitHandover(ctx context.Context, id kv.MemberID) error {
	wait := handoverWait * peercall.Unit(s.host.ElectionTimeout)
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the caller must still receive the result
	}
	timeout := time.After(wait)
	for s.hasLastCopy(ctx, id) {
		select {
		case <-time.After(handoverPoll):
		case <-timeout:
			err := kv.Errorf(kv.FailedPrecondition, "the other members have not yet copied the history from member %s; nothing was done", id)
			return kv.WithNextStep(err, "repeat the request later; the status of the history shows what a member lacks, and whether its "+
				"disk limits the journal; to give up these records, stop the member before you remove it, or disable the history")
		}
	}
	return ctx.Err()
}

// hasLastCopy reports whether the given member has the only copy of some history records. It
// ignores members that do not respond.
func (s *Service) hasLastCopy(ctx context.Context, id kv.MemberID) bool {
	h := s.machine.History()
	members := s.machine.Members()
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == id })
	if !h.Enabled || i < 0 {
		return false
	}
	var lacking []journal.ListRequest
	if id != s.host.ID { // the usual case needs no call
		if own, err := s.journal.Missing(h.ID); err == nil && len(own) == 0 {
			return false
		}
	}
	for _, m := range members {
		if m.ID == id || m.Name == "" {
			continue
		}
		r, err := s.askJournal(ctx, m, journalCall{MissingOf: h.ID})
		if err != nil {
			continue
		}
		if lacking != nil {
			r.Missing = journal.Intersect(lacking, r.Missing)
		}
		lacking = r.Missing
		if len(lacking) == 0 {
			return false
		}
	}
	for _, records := range lacking {
		r, err := s.askJournal(ctx, members[i], journalCall{List: &records})
		if err != nil { // a member that has failed must be removable
			return false
		}
		if len(r.Listing.Files) > 0 {
			return true
		}
	}
	return false
}

// askJournal sends a call to the journal of the member m, which can be this member.
func (s *Service) askJournal(ctx context.Context, m kv.Member, call journalCall) (Response, error) {
	if m.ID == s.host.ID {
		return s.Serve(ctx, Request{Journal: call})
	}
	ctx, cancel := context.WithTimeout(ctx, s.host.CallLimit(m.ID))
	defer cancel()
	return (&peerJournal{s: s, id: m.ID, addrs: slices.Compact(s.host.PeerAddrs(m))}).call(ctx, call)
}
