package rotation

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// askTimeout is the time within which a member must respond when it is asked for its key rotation
// status.
func (s *service) askTimeout() time.Duration { return 2 * s.host.Unit }

// awaited is an error that lists the members that have not yet completed the current step of a key
// rotation, and the reasons. The cause can be temporary, so the client repeats its request.
type awaited struct{ members, reasons []string }

func (e *awaited) Error() string { return strings.Join(e.reasons, "; ") }

// each calls f for all members at the same time. If calls fail, it returns an [awaited] error that
// lists their members and errors.
func each(members []participant, f func(*participant) error) error {
	errs := make([]error, len(members))
	var group sync.WaitGroup
	for i := range members {
		group.Go(func() { errs[i] = f(&members[i]) })
	}
	group.Wait()
	var failed awaited
	for i, err := range errs {
		if name := label(&members[i].Member); err != nil {
			failed.members, failed.reasons = append(failed.members, name), append(failed.reasons, name+" "+err.Error())
		}
	}
	if failed.members == nil {
		return nil
	}
	return &failed
}

func (s *service) Rotate(ctx context.Context, r kv.KeyRotation) (result kv.KeyRotationResult, err error) {
	if s.Files == nil {
		return result, refusal(s.Name, s.Refusal)
	}
	err = s.step(ctx, r, &result)
	if failed, ok := errors.AsType[*awaited](err); ok {
		result, err = kv.KeyRotationResult{Step: kv.KeysAwaited, Members: failed.members, Reasons: failed.reasons}, nil
	}
	if err != nil {
		return result, err
	}
	stored, err := s.Files.load()
	result.Authorities, result.Dir = stored.Authority.Authorities, s.Files.Dir()
	return result, err
}

func refusal(member, reason string) error {
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%s cannot replace its keys: %s", member, reason),
		"replace them by hand, as described in 'concord manual reference/credentials'")
}

func (s *service) step(ctx context.Context, r kv.KeyRotation, result *kv.KeyRotationResult) error {
	members, tokens, err := s.survey(ctx, r.Skip)
	if err != nil {
		return err
	}
	d, err := decide(r, members, tokens)
	if err != nil {
		return err
	}
	result.Step = d.step
	for i := range members {
		result.Members = append(result.Members, label(&members[i].Member))
	}
	switch d.step {
	case kv.KeysInTransition:
		return nil
	case kv.KeysDistributed:
		return s.distribute(ctx, r, d, members, tokens)
	case kv.KeysTokensRevoked:
		for _, t := range d.revoke {
			if _, err := s.host.Tokens.RevokeAccessToken(ctx, t.ID); err != nil && !errors.Is(err, kv.ErrTokenNotFound) {
				return fmt.Errorf("revoke the token %s: %w", t.Name, err)
			}
			result.Revoked = append(result.Revoked, t.Name)
		}
		return nil
	case kv.KeysChecked:
		if err := each(members, func(p *participant) error { return s.check(ctx, p, d.version) }); err != nil {
			return err
		}
	}
	return each(d.targets, func(p *participant) error { return s.send(ctx, p, request{Version: d.version, Phase: d.to}) })
}

// survey asks the members for their progress in the rotation of the cryptographic keys. It omits
// the members in the skip list. It also returns all access tokens of the cluster. It fails if a
// member does not respond, cannot rotate its keys, or is still switching keys.
func (s *service) survey(ctx context.Context, skip []string) (members []participant, tokens []kv.AccessToken, err error) {
	all, err := s.host.Members(ctx)
	if err == nil {
		members, err = withoutSkipped(all, skip, s.host.ID)
	}
	if err == nil {
		err = each(members, func(p *participant) error { return s.ask(ctx, p) })
	}
	for i := range members {
		if p := &members[i]; p.report.Refusal != "" {
			return nil, nil, refusal(label(&p.Member), p.report.Refusal)
		}
	}
	if err == nil {
		tokens, _, err = s.host.Tokens.AccessTokens(ctx)
	}
	return members, tokens, err
}

func withoutSkipped(all []kv.Member, skip []string, self kv.MemberID) (members []participant, err error) {
	for _, text := range skip {
		if !slices.ContainsFunc(all, func(m kv.Member) bool { return label(&m) == text || m.ID.String() == text }) {
			return nil, fmt.Errorf("%w: %s", kv.ErrMemberNotFound, text)
		}
	}
	lead := 0 // the number of voters that take part, minus the number of skipped voters
	for _, m := range all {
		vote := -1
		if !slices.Contains(skip, label(&m)) && !slices.Contains(skip, m.ID.String()) {
			members, vote = append(members, participant{Member: m}), 1
		}
		if !m.Learner {
			lead += vote
		}
	}
	switch {
	case lead <= 0:
		return nil, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "without the skipped members, the cluster would have no majority"),
			"start these members, or remove them")
	case !slices.ContainsFunc(members, func(p participant) bool { return p.ID == self }):
		return nil, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the member that has received the request is skipped or removed"),
			"send the request to another member")
	}
	slices.SortFunc(members, func(a, b participant) int { return strings.Compare(a.Name, b.Name) })
	return members, nil
}

// ask fetches a member's key rotation status, and stores it in p.
func (s *service) ask(ctx context.Context, p *participant) error {
	ctx, cancel := context.WithTimeout(ctx, s.askTimeout())
	defer cancel()
	tries := []participant{*p}
	if p.ID != s.host.ID {
		tries = nil
		for _, addr := range p.PeerAddrs {
			tries = append(tries, participant{Member: p.Member, addr: addr})
		}
	}
	errs := make([]error, len(tries))
	var group sync.WaitGroup
	for i := range tries {
		group.Go(func() {
			errs[i] = s.call(ctx, &tries[i], request{})
			if errs[i] == nil {
				cancel()
			}
		})
	}
	group.Wait()
	at := slices.Index(errs, nil)
	if at < 0 {
		return fmt.Errorf("does not respond: %w", append(errs, errors.New("it has no peer address"))[0])
	}
	// Remember which address has responded, and send new secrets only there. The member's other
	// addresses may by now belong to a different machine that knows the old cluster secret.
	*p = tries[at]
	if p.report.Unsettled != "" {
		return errors.New(p.report.Unsettled)
	}
	return nil
}

func (s *service) call(ctx context.Context, p *participant, r request) (err error) {
	r.To = p.ID
	if p.ID == s.host.ID {
		p.report, err = s.serve(ctx, r)
		return err
	}
	return s.host.Call(ctx, p.addr, r, &p.report)
}

func (s *service) send(ctx context.Context, p *participant, r request) error {
	if err := s.call(ctx, p, r); err != nil {
		return fmt.Errorf("has not completed the step: %w", err)
	}
	return nil
}

// distribute sends the new keys to the members. For a new rotation, this member creates and sends
// the keys. Otherwise it asks a member that already has the keys to send them to the others.
func (s *service) distribute(ctx context.Context, r kv.KeyRotation, d decision, members []participant, tokens []kv.AccessToken) error {
	if d.now {
		if err := checkStrangers(members, tokens); err != nil {
			return err
		}
	}
	if !d.create {
		at := slices.IndexFunc(members, func(p participant) bool { return p.report.Version == d.version })
		if err := s.call(ctx, &members[at], request{Share: true, Version: d.version, Skip: r.Skip}); err != nil {
			// Blame the members that should have received the new keys, so that the operator can
			// exclude them from the key rotation. The member that was asked to send the keys has
			// just responded, so it is unlikely to be at fault.
			failed := &awaited{reasons: []string{err.Error()}}
			for i := range d.targets {
				failed.members = append(failed.members, label(&d.targets[i].Member))
			}
			return failed
		}
		return nil
	}
	keys, err := generate(s.Cluster, d.version.Number+1, d.now)
	if err != nil {
		return err
	}
	keys.Version.Recipients = recipients(members)
	return each(members, func(p *participant) error { return s.send(ctx, p, request{Keys: &keys}) })
}

func checkStrangers(members []participant, tokens []kv.AccessToken) error {
	names := strangers(members, tokens)
	if names == nil {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
		"these members have no root token of a machine, so they may have returned after their removal: %s", strings.Join(names, ", ")),
		"block a stolen machine in the firewall, and remove it again; stop any other machine, and let it join with a new join token")
}

// share sends the new cluster secret and CA of the key rotation v to the members that lack them.
//
// The recipients come from this member's own member list, so a requester cannot have the secrets
// sent anywhere else.
func (s *service) share(ctx context.Context, v version, skip []string) error {
	stored, err := s.Files.load()
	if err != nil {
		return err
	}
	if stored.Phase == unaware || stored.Next.Version != v {
		return errSuperseded
	}
	members, tokens, err := s.survey(ctx, skip)
	switch {
	case err != nil || !v.Now:
	case v.Recipients != recipients(members):
		err = errExposed
	default:
		err = checkStrangers(members, tokens)
	}
	if err != nil {
		return err
	}
	members = slices.DeleteFunc(members, func(p participant) bool { return p.phaseIn(v) != unaware })
	return each(members, func(p *participant) error { return s.send(ctx, p, request{Keys: &stored.Next}) })
}

// check returns an error unless the member p has completed the rotation to the key version v. The
// member must report only the new keys. It must also reject a test connection that uses an old
// cluster secret.
func (s *service) check(ctx context.Context, p *participant, v version) error {
	if keys := &p.report.Keys; !slices.Equal(keys.Secrets, []string{v.Secret}) || !slices.Equal(keys.Authorities, []string{v.Authority}) {
		return errors.New("still uses an old key")
	}
	stored, err := s.Files.load()
	if err != nil || p.addr == "" { // p.addr is empty for this member itself, which needs no test of its port
		return err
	}
	for _, old := range stored.Retired {
		ring, err := newRing(s.Cluster, old, stored.Next.Secret)
		if err == nil {
			err = s.expectRejection(ctx, p.addr, ring.Client())
		}
		if err != nil {
			return fmt.Errorf("was not seen to reject an old secret: %w", err)
		}
	}
	return nil
}

// expectRejection returns nil if the server at addr responds to the certificate in cfg with a TLS
// alert.
func (s *service) expectRejection(ctx context.Context, addr string, cfg *tls.Config) error {
	ctx, cancel := context.WithTimeout(ctx, s.askTimeout())
	defer cancel()
	raw, err := s.host.Dial(ctx, addr)
	if err != nil {
		return err
	}
	conn := tls.Client(raw, cfg)
	defer conn.Close()
	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err = conn.Read(make([]byte, 1)) // in TLS 1.3, the alert arrives only after the client has completed its handshake
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return nil
	}
	return errors.New("its peer port has sent no alert")
}
