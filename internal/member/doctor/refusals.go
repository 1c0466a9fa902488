package doctor

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// Refused passes a refusal to the member's server, which counts those of all listeners.
func (r *Record) Refused(client net.Addr, refusal *wiring.Refusal) {
	if s := r.server.Load(); s != nil {
		s.Refused(client, refusal)
	}
}

// RefusedPeer counts a failed handshake at the peer port.
func (r *Record) RefusedPeer(from net.Addr, err error) {
	r.Refused(from, &wiring.Refusal{
		Reason: "PEER_PORT", What: "connections", Kind: wiring.StrayRequests,
		Cause: fmt.Sprintf("it connects to the peer port, and is not accepted as a member (%.220v)", err),
		Next:  "give a client the client port; give a new member the cluster name, and the secret or certificates, of this cluster",
	})
}

type refusedJoin struct {
	member kv.Member
	err    error
	at     time.Time
}

// NoteJoin records the result of a request to join. A refused process is in no member list, so no
// examination would find it.
func (r *Record) NoteJoin(m kv.Member, err error) {
	// After the other codes, the process tries again, if necessary with a new ID.
	lasting := []kv.Code{kv.Exists, kv.Unsupported, kv.InvalidArgument, kv.FailedPrecondition, kv.ResourceExhausted}
	if err != nil && slices.Contains(lasting, kv.CodeOf(err)) {
		r.join.Store(&refusedJoin{member: m, err: err, at: time.Now()})
	}
	if last := r.join.Load(); err == nil && last != nil && last.member.Name == m.Name {
		r.join.CompareAndSwap(last, nil)
	}
}

func (e *ownExamination) checkJoin(members []kv.Member) {
	j := e.join.Load()
	if j == nil || time.Since(j.at) > untilRepeated {
		return
	}
	if !slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == j.member.ID }) {
		e.add("join", j.member.Name, "remove the cause in the error, and start the new member again",
			"the cluster has refused the new member %s at %v: %v", j.member.Name, j.member.PeerAddrs, j.err)
	}
}
