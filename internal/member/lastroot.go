package member

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var _ access.Leader = leader{}

// Settle commits an entry without effect.
func (l leader) Settle(ctx context.Context) (kv.Term, error) {
	term, _, _ := l.Leading() // the term 0 makes the proposal fail
	_, err := l.ProposeAsLeader(ctx, term, machine.EncodeSettings(nil, machine.SettingsChange{}))
	return term, err
}

func (l leader) EndRoot(ctx context.Context, r access.EndRootRequest) (response access.EndRootResponse, err error) {
	if err := l.path.CheckConflict(); err != nil {
		return response, err
	}
	id := kv.MemberID(l.replica.Status().Leader)
	if id == l.id {
		return l.ServeEndRoot(ctx, r)
	}
	members := l.machine.Members()
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == id })
	if i < 0 || l.transport == nil {
		return response, kv.ErrNotLeader
	}
	err = l.callPeer(ctx, l.peerAddr(members[i]), r, &response)
	if _, responded := errors.AsType[*kv.Error](err); err != nil && !responded { // the leader may have received the request
		return response, kv.Errorf(kv.Unavailable, "%v: %w", err, kv.ErrUnavailable)
	}
	return response, err
}
