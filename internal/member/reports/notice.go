package reports

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// Notice is a request with which a member explains its absence in advance. It is shown only if the
// member falls silent soon afterwards.
type Notice struct {
	Text   string `json:"notice"`
	Member uint64 `json:"member,string"`
	// AtStart is true if the member starts after a crash, and false if it stops.
	AtStart bool `json:"at_start,omitempty"`
	// IsFailure is true if another start would not help.
	IsFailure bool `json:"is_failure,omitempty"`

	received time.Time
}

// ServeNotice records the notice of another member.
func (rep *Reporter) ServeNotice(_ context.Context, n Notice) (struct{}, error) {
	n.Text = shortLine(n.Text)
	n.received = time.Now()
	rep.notices.Store(n.Member, n)
	if n.AtStart { // the failure of an earlier start would hide the notice
		rep.failures.Delete(kv.MemberID(n.Member))
	}
	return struct{}{}, nil
}

// currentNotices returns the notices that still apply, and forgets the others.
func (rep *Reporter) currentNotices() (current []Notice) {
	for id, stored := range rep.notices.Range {
		n := stored.(Notice)
		p, isPeer := rep.host.Transport.Peer(n.Member)
		ranOn := time.Since(n.received) - p.Silent
		if p.Inbound && !p.Connected { // it runs, although this member cannot reach it
			ranOn = time.Since(n.received)
		}
		if isPeer && n.appliesAfter(ranOn) {
			current = append(current, n)
		} else {
			rep.notices.CompareAndDelete(id, stored)
		}
	}
	return current
}

// appliesAfter reports whether n explains the absence of a member that has run on for the time d.
func (n Notice) appliesAfter(d time.Duration) bool {
	const restOfStop, crashLoop = time.Second, 2 * time.Minute
	if n.AtStart {
		return d < crashLoop
	}
	return d < restOfStop
}

// addNotice adds the notice of a member whose status request has failed with err.
func addNotice(view *kv.MemberOverview, err error, byID map[kv.MemberID]*memberStatus) {
	var all []Notice
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		all = append(all, byID[id].Notices...)
	}
	i := slices.IndexFunc(all, func(n Notice) bool { return kv.MemberID(n.Member) == view.ID })
	if i < 0 || view.LostData {
		return
	}
	// Only a closed port shows that the process is gone. Any answer means that a stop is over.
	isGone := posix.IsError(err, syscall.ECONNREFUSED)
	mayBeGone := errors.Is(err, peercall.ErrNoResponse) || posix.IsError(err, syscall.EHOSTUNREACH)
	switch n := all[i]; {
	case isGone && n.IsFailure:
		view.Failure = cmp.Or(view.Failure, n.Text)
	case isGone || mayBeGone || n.AtStart:
		view.Err += "; note: " + n.Text // package kv splits the error at these words
	}
}
