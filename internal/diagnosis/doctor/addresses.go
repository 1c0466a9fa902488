package doctor

import (
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/kv"
)

// PeerAddrs contains the peer addresses of a member, and those of the voters of its cluster. The
// record keeps them for a start that fails before it has read the member list.
type PeerAddrs struct {
	Own    []string `json:"own"`
	Voters []string `json:"voters"`
}

// LastPeerAddrs returns the addresses from the last run of the member with this data directory.
// They are empty if the record is missing or unreadable.
func LastPeerAddrs(dataDir string) PeerAddrs {
	return readHistory(filepath.Join(dataDir, datadir.DiagnosisDir)).Addrs
}

// LastVersion returns the version of the program that has last run with this data directory. It is
// empty if that is unknown, as for the releases up to 0.8.0.
func LastVersion(dataDir string) string {
	return readHistory(filepath.Join(dataDir, datadir.DiagnosisDir)).Version
}

func (r *Record) setVersion(version string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Version = version
	r.changed = true
}

// endRefusedJoin forgets a refusal when its address joins, under any name and through any member.
// Call it before [Record.setMembers].
func (r *Record) endRefusedJoin(members []kv.Member) {
	refused := r.join.Load()
	hasJoined := func(m kv.Member) bool {
		return r.nameOf(m.ID.String()) != m.Name && membership.SharesAddr(m, refused.member)
	}
	if refused != nil && slices.ContainsFunc(members, hasJoined) {
		r.join.CompareAndSwap(refused, nil)
	}
}

func (r *Record) setPeerAddrs(self kv.MemberID, members []kv.Member) {
	var addrs PeerAddrs
	for _, m := range members {
		if m.ID == self {
			addrs.Own = m.PeerAddrs
		} else if !m.Learner {
			addrs.Voters = append(addrs.Voters, m.PeerAddrs...)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.history.Addrs; !slices.Equal(addrs.Own, old.Own) || !slices.Equal(addrs.Voters, old.Voters) {
		r.history.Addrs = addrs
		r.changed = true
	}
}
