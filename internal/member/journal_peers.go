package member

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/wakeup"
	"github.com/concord-kv/concord/kv"
)

type (
	// journalRequest contains one of four requests about the journal of the receiver.
	journalRequest struct {
		Journal journalCall `json:"journal"`
	}
	journalCall struct {
		List *journal.ListRequest `json:"list,omitempty"`
		// File and Offset request a part of a file.
		File   string `json:"file,omitempty"`
		Offset int64  `json:"offset,omitempty"`
		// PurgedOf requests the number of purges that the files of this history include.
		PurgedOf uint64 `json:"purged_of,string,omitempty"`
		// MissingOf requests the records of this history that the receiver has yet to copy.
		MissingOf uint64 `json:"missing_of,string,omitempty"`
	}
	journalResponse struct {
		Member  kv.MemberID           `json:"member,string"`
		Listing journal.Listing       `json:"listing,omitzero"`
		Data    []byte                `json:"data,omitempty"`
		Purged  uint64                `json:"purged,omitempty"`
		Missing []journal.ListRequest `json:"missing,omitempty"`
	}
)

func (n *Node) serveJournal(ctx context.Context, r journalRequest) (response journalResponse, err error) {
	response.Member = n.id
	switch call := r.Journal; {
	case call.PurgedOf != 0:
		response.Purged = n.journal.Purged(call.PurgedOf)
	case n.service.quarantined.Load():
		err = kv.ErrQuarantined
	case call.MissingOf != 0:
		response.Missing, err = n.journal.Missing(call.MissingOf)
	case call.List != nil:
		response.Listing, err = n.journal.List(ctx, *call.List)
	default:
		response.Data, err = n.journal.ReadFile(ctx, call.File, call.Offset)
	}
	return response, err
}

// peerJournal implements [journal.Peer] for another member.
type peerJournal struct {
	n     *Node
	id    kv.MemberID
	addrs []string
}

func (p *peerJournal) call(ctx context.Context, call journalCall) (r journalResponse, err error) {
	for len(p.addrs) > 0 {
		short, cancel := context.WithTimeout(ctx, peerCallTimeout)
		err = p.n.callPeer(short, p.addrs[0], journalRequest{call}, &r)
		cancel()
		if err == nil && r.Member == p.id || errors.As(err, new(*kv.Error)) {
			return r, err
		}
		p.addrs = p.addrs[1:] // outdated or unreachable
	}
	return journalResponse{}, errors.Join(errNoAddr, err)
}

func (p *peerJournal) List(ctx context.Context, r journal.ListRequest) (journal.Listing, error) {
	response, err := p.call(ctx, journalCall{List: &r})
	return response.Listing, err
}

func (p *peerJournal) ReadFile(ctx context.Context, name string, offset int64) ([]byte, error) {
	response, err := p.call(ctx, journalCall{File: name, Offset: offset})
	return response.Data, err
}

// peerJournals returns the journals of the other members that have started, the leader's last.
func (n *Node) peerJournals() (peers []journal.Peer) {
	leader := kv.MemberID(n.replica.Status().Leader)
	for _, m := range n.machine.Members() {
		if m.ID == n.id || m.Name == "" {
			continue
		}
		p := &peerJournal{n, m.ID, slices.Compact(n.peerAddrs(m))}
		if m.ID == leader {
			peers = append(peers, p)
		} else {
			peers = slices.Insert(peers, 0, journal.Peer(p))
		}
	}
	return peers
}

// maxFillPause is the longest pause between two attempts to copy records that no member has provided.
const maxFillPause = time.Minute

// fillJournal copies missing records from the other members.
func (n *Node) fillJournal(ctx context.Context) error {
	var next time.Time
	var pause time.Duration
	var missing int64
	for {
		changed := n.machine.ConfigChanged()
		if now := n.journal.Stats().Missing; now != missing {
			missing, pause, next = now, 0, time.Time{}
		}
		if missing > 0 && n.replayed() && !time.Now().Before(next) {
			for peers := n.peerJournals(); n.journal.Fill(ctx, peers); {
				n.journal.Expire(n.machine.Status().Time)
			}
			pause = min(2*pause+time.Second, maxFillPause)
			missing, next = n.journal.Stats().Missing, time.Now().Add(pause)
		}
		var tick <-chan time.Time
		if n.machine.History().Enabled {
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
	// purgeWait limits how long a purge waits until the members have rewritten their files.
	purgeWait = 3 * time.Second
	purgePoll = 25 * time.Millisecond
)

// awaitPurge waits until all members have executed the purges of h, and returns those that have not.
func (n *Node) awaitPurge(ctx context.Context, h *machine.History) []kv.Member {
	wait := purgeWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the caller must still receive the result
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	members := slices.DeleteFunc(n.machine.Members(), func(m kv.Member) bool { return m.Name == "" })
	done := make([]bool, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		group.Go(func() {
			for done[i] = n.purgedBy(ctx, m, h.ID) >= h.PurgeCount; !done[i]; done[i] = n.purgedBy(ctx, m, h.ID) >= h.PurgeCount {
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

// purgedBy returns the number of purges that the member m has executed, or 0 if it does not respond.
func (n *Node) purgedBy(ctx context.Context, m kv.Member, id uint64) uint64 {
	if m.ID == n.id {
		return n.journal.Purged(id)
	}
	r, err := callMember(ctx, n, m, journalRequest{journalCall{PurgedOf: id}}, func(r *journalResponse) kv.MemberID { return r.Member })
	if err != nil {
		return 0
	}
	return r.Purged
}

const (
	// handoverWait is the longest time for which RemoveMember waits until the remaining members have copied
	// the history records that only the removed member has.
	handoverWait = 3 * time.Second
	handoverPoll = 100 * time.Millisecond
	// handoverCallTimeout is short, because the member that is removed has often failed.
	handoverCallTimeout = time.Second
)

// awaitHandover returns an error if the removal of the member id would delete the last copy of a part of the history.
// A new member gets its vote before it has copied the journal.
func (n *Node) awaitHandover(ctx context.Context, id kv.MemberID) error {
	wait := handoverWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the caller must still receive the result
	}
	timeout := time.After(wait)
	for n.hasLastCopy(ctx, id) {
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

// hasLastCopy reports whether the member id has records that all other members lack. It ignores members that do not respond.
func (n *Node) hasLastCopy(ctx context.Context, id kv.MemberID) bool {
	h, members := n.machine.History(), n.machine.Members()
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == id })
	if !h.Enabled || i < 0 {
		return false
	}
	var lacking []journal.ListRequest
	if id != n.id { // the usual case needs no call
		if own, err := n.journal.Missing(h.ID); err == nil && len(own) == 0 {
			return false
		}
	}
	for _, m := range members {
		if m.ID == id || m.Name == "" {
			continue
		}
		r, err := n.askJournal(ctx, m, journalCall{MissingOf: h.ID})
		if err != nil {
			continue
		}
		if lacking != nil {
			r.Missing = journal.Intersect(lacking, r.Missing)
		}
		if lacking = r.Missing; len(lacking) == 0 {
			return false
		}
	}
	for _, records := range lacking {
		if r, err := n.askJournal(ctx, members[i], journalCall{List: &records}); err != nil || len(r.Listing.Files) > 0 {
			return err == nil
		}
	}
	return false
}

// askJournal sends a call to the journal of the member m, which can be this member.
func (n *Node) askJournal(ctx context.Context, m kv.Member, call journalCall) (journalResponse, error) {
	if m.ID == n.id {
		return n.serveJournal(ctx, journalRequest{call})
	}
	ctx, cancel := context.WithTimeout(ctx, handoverCallTimeout)
	defer cancel()
	return (&peerJournal{n, m.ID, slices.Compact(n.peerAddrs(m))}).call(ctx, call)
}
