package doctor

import (
	"fmt"
	"net"
	"slices"
	"strings"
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

const peerRefused = "it connects to the peer port, and is not accepted as a member"

// RefusedPeer counts a failed handshake at the peer port.
func (r *Record) RefusedPeer(from net.Addr, err error) {
	r.Refused(from, &wiring.Refusal{
		Reason: "PEER_PORT", What: "connections", Kind: wiring.StrayRequests,
		Cause: fmt.Sprintf("%s (%.220v)", peerRefused, err),
		Next:  "give a client the client port; give a new member the cluster name, and the secret or certificates, of this cluster",
	})
}

// explainRejection merges the two views of a rejected peer certificate. The member m knows only
// that it is rejected. The others know the reason, but only the IP address of m.
func explainRejection(all []kv.Finding, m kv.Member) []kv.Finding {
	isRefusal := func(f kv.Finding) bool { return refusesCertificateOf(f, m) }
	refusal := slices.IndexFunc(all, isRefusal)
	if refusal < 0 {
		return all
	}
	_, reason, _ := strings.Cut(all[refusal].Problem, peerRefused)
	merged := false
	for i, f := range all {
		isOwn := strings.HasPrefix(f.Problem, m.Name+" can connect to no") || strings.Contains(f.Problem, "but "+m.Name+" cannot connect")
		if f.Kind == "peer_port" && f.Ended == 0 && isOwn && strings.Contains(f.Problem, "rejected the certificate") {
			summary, _, _ := strings.Cut(f.Problem, " (")
			all[i].Problem = summary + ": the peer certificate of " + m.Name + " is rejected" + reason
			all[i].Next = "give " + m.Name + " a current peer certificate with the key usages serverAuth and clientAuth, " +
				"and with a name and a CA that the other members accept; if it has one, check their peer TLS settings and clocks"
			merged = true
		}
	}
	if merged {
		return slices.DeleteFunc(all, isRefusal)
	}
	return all
}

// refusesCertificateOf reports whether f is a current finding of [Record.RefusedPeer] about a
// certificate from an address of m.
func refusesCertificateOf(f kv.Finding, m kv.Member) bool {
	caller, reason, _ := strings.Cut(f.Problem, peerRefused)
	if f.Kind != wiring.StrayRequests || f.Ended != 0 || !strings.Contains(reason, "certificate") {
		return false
	}
	return slices.ContainsFunc(m.PeerAddrs, func(addr string) bool {
		host, _, err := net.SplitHostPort(withoutScheme(addr))
		return err == nil && strings.Contains(caller, " at "+host+" ")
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
