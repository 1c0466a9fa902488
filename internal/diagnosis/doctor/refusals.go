package doctor

import (
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/sys/tlserr"
	"github.com/concord-kv/concord/kv"
)

// Refused passes a refusal to the member's server, which counts those of all listeners.
func (r *Record) Refused(client net.Addr, refusal *diagnosis.Refusal) {
	if s := r.server.Load(); s != nil {
		s.Refused(client, refusal)
	}
}

// RefusedPeer counts a failed handshake at the peer port.
func (r *Record) RefusedPeer(from net.Addr, err error) {
	if leaf := tlserr.RejectedCertificate(err); leaf != nil {
		r.dialed.rejected.add(&rejectedCertificate{leaf: leaf, err: err, at: time.Now()})
	}
	r.Refused(from, &diagnosis.Refusal{
		Reason: cause.NoMember, What: "connections", Kind: kinds.StrayRequests,
		Cause: fmt.Sprintf("it connects to the peer port, and is not accepted as a member (%.220v)", err),
		Next:  "give a client the client port; give a new member the cluster name, and the secret or certificates, of this cluster",
	})
}

type rejectedCertificate struct {
	leaf *x509.Certificate
	err  error
	at   time.Time
}

// rejectedCertificates keeps the latest certificates that the peer port has rejected. It is safe
// for concurrent use.
type rejectedCertificates struct {
	count atomic.Uint64
	ring  [16]atomic.Pointer[rejectedCertificate]
}

func (r *rejectedCertificates) add(c *rejectedCertificate) {
	r.ring[r.count.Add(1)%uint64(len(r.ring))].Store(c)
}

// rejection says why the member By has rejected a certificate for the address of the member Of.
// TLS does not tell the reason to the rejected side.
type rejection struct {
	By     string `json:"by"`
	Of     string `json:"of"`
	Reason string `json:"reason"`
}

// rejections assigns the recently rejected certificates to members. It goes by the names in a
// certificate, because a member can connect from an address that it does not advertise.
func (d *Doctor) rejections(members []kv.Member) (all []rejection) {
	ring := &d.dialed.rejected.ring
	for _, m := range members {
		for i := range ring {
			c := ring[i].Load()
			if c == nil || m.ID == d.host.ID || time.Since(c.at) > diagnosis.Linger {
				continue
			}
			if slices.ContainsFunc(m.PeerAddrs, func(addr string) bool { return c.leaf.VerifyHostname(hostOf(addr)) == nil }) {
				reason := fmt.Sprintf("%.220v; common name %.64q, issuer %.64q", c.err, c.leaf.Subject.CommonName, c.leaf.Issuer.CommonName)
				all = append(all, rejection{By: d.host.Name, Of: m.Name, Reason: reason})
				break
			}
		}
	}
	return all
}

// explainRejection adds a rejected certificate to a finding about the connections of a member. A
// rejection is no finding by itself, because anyone can send a certificate with any name.
func explainRejection(f *kv.Finding, all []rejection) {
	isAboutConnections := f.Kind == kinds.PeerPort || f.Kind == kinds.Learner
	if !isAboutConnections || f.Ended != 0 {
		return
	}
	i := slices.IndexFunc(all, func(r rejection) bool { return r.Of == f.Subject })
	if i < 0 && f.Kind == kinds.PeerPort {
		i = slices.IndexFunc(all, func(r rejection) bool { return r.By == f.Subject })
	}
	if i < 0 {
		return
	}
	diagnosis.AddEvidence(f, "%s rejects a certificate for %s (%s)", all[i].By, all[i].Of, all[i].Reason)
	if f.Kind == kinds.Learner {
		diagnosis.Advise(f, fmt.Sprintf(certificateAdvice, f.Subject))
	}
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
		next := "remove the cause in the error, and start the new member again"
		if j.member.ID == 0 { // it has only asked for the keys
			next = "on the new machine: " + kv.NextStep(j.err)
		}
		e.add(kinds.Join, j.member.Name, next,
			"the cluster has refused the new member %s at %v: %v", j.member.Name, j.member.PeerAddrs, j.err)
	}
}
