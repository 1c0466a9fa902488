package member

import (
	"cmp"
	"context"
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

func (l leader) ProposeInTerm(ctx context.Context, term kv.Term, encode func([]byte) []byte) (kv.Header, error) {
	command := l.appendTrailers(ctx, nil, encode(nil))
	if err := cmp.Or(l.checkServing(), l.conflictError(), l.checkDirectory(), l.machine.CheckProposable(command)); err != nil {
		return kv.Header{}, err
	}
	result, err := l.replica.ProposeAsLeader(ctx, uint64(term), command)
	if err != nil {
		return kv.Header{}, mapError(err)
	}
	if l.hasDifference() { // the result may be wrong
		return kv.Header{}, kv.ErrUnavailable
	}
	switch result := result.(type) {
	case *kv.Header:
		return *result, nil
	case error:
		return kv.Header{}, result
	}
	return kv.Header{}, unexpectedResult(result)
}

func (l leader) EndRoot(ctx context.Context, r access.EndRootRequest) (response access.EndRootResponse, err error) {
	if err := l.conflictError(); err != nil {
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
	if err != nil && !isOwnError(err) { // the leader may have received the request
		return response, kv.Errorf(kv.Unavailable, "%v: %w", err, kv.ErrUnavailable)
	}
	return response, err
}
