package oidc

import (
	"context"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/time/rate"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

const (
	// A member downloads the signing keys of a JWT issuer:
	//   - every refreshInterval
	//   - every retryInterval while downloads fail
	//   - when a JWT has an unknown signing key, but at most once per minInterval
	refreshInterval, retryInterval, minInterval = 5 * time.Minute, 15 * time.Second, time.Second
	// recoveryTime is how long clients have to renew their JWTs after an outage of the issuer.
	// During this time, a login with an expired JWT fails with a temporary error instead of a
	// permanent one.
	recoveryTime = 2 * time.Minute

	maxKeys, minRSABits = 100, 2048
)

// contact contains this member's state for one OpenID Connect issuer, such as the issuer's signing
// keys and the result of the last request for these keys. Service.mu guards the fields.
type contact struct {
	issuer trust.Issuer
	keys   []jose.JSONWebKey // issuer.Keys, decoded
	// These fields describe downloads of the issuer's signing keys. "next" is the download that is
	// scheduled but has not started, or nil. "last" is the most recent download.
	next, last          *fetch
	fetchedAt, failedAt time.Time
	problem             error // of the last finished fetch
	current             bool  // the cluster has stored the result of that fetch
	redemptions         *rate.Limiter
	rejectedSecret      *string // the client secret of the last code exchange, if the issuer has rejected the secret
}

// fetch is one HTTP request for the signing keys of an issuer. The field keys is set before the
// channel done is closed, and is nil if the request has failed.
type fetch struct {
	done chan struct{}
	keys []jose.JSONWebKey
}

// wait reports whether the keys have arrived.
func (f *fetch) wait(ctx context.Context) bool {
	select {
	case <-f.done:
		return f.keys != nil
	case <-ctx.Done():
		return false
	}
}

// contactOf returns what this member keeps in memory about a JWT issuer, such as its signing keys.
// It creates the entry if necessary. The caller holds s.mu.
func (s *Service) contactOf(i trust.Issuer) *contact {
	c := s.contacts[i.Name]
	if c == nil || !c.issuer.SameAs(i) {
		c = &contact{redemptions: rate.NewLimiter(redemptionRate, redemptionBurst)}
		s.contacts[i.Name] = c
	}
	if c.issuer != i {
		c.issuer = i
		c.keys, _, _ = parseKeys([]byte(i.Keys)) // without keys, each login requests new ones
	}
	return c
}

func (s *Service) storedKeys(i trust.Issuer) []jose.JSONWebKey {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.contactOf(i).keys
}

// nextFetch returns the next download of the issuer's signing keys, and schedules one if necessary.
func (s *Service) nextFetch(i trust.Issuer) *fetch {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.contactOf(i)
	// If a download of the signing keys is waiting to start, share it. A download that is already
	// running is not shared, because it could miss a key that the issuer has just added.
	if c.next != nil {
		return c.next
	}
	f, previous, pause := &fetch{done: make(chan struct{})}, c.last, time.Until(c.fetchedAt.Add(minInterval))
	if s.ctx.Err() != nil {
		close(f.done)
		return f
	}
	c.next, c.last = f, f
	s.running.Go(func() {
		defer close(f.done)
		if retry.Sleep(s.ctx, pause) && previous != nil {
			previous.wait(s.ctx)
		}
		f.keys = s.refresh(c)
	})
	return f
}

// refresh fetches the public signing keys of the issuer that c describes, and stores them in the
// cluster if they have changed.
func (s *Service) refresh(c *contact) []jose.JSONWebKey {
	s.mu.Lock()
	c.next, c.fetchedAt = nil, time.Now()
	old := c.issuer
	s.mu.Unlock()
	issuers := s.store.Issuers() // with the current version
	at := slices.IndexFunc(issuers, old.SameAs)
	if at < 0 {
		return nil
	}
	i := issuers[at]
	keys, err := s.readKeys(s.ctx, &i)
	var notStored error
	if err == nil && i.Keys != issuers[at].Keys {
		ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
		defer cancel()
		notStored = s.store.SetKeys(ctx, i) // fails if another member was faster
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && c.problem == nil && s.ctx.Err() == nil {
		s.log.Warn("cannot read the keys of an issuer; logins use the stored keys", "issuer", i.Name, "error", err)
	}
	c.problem, c.current = err, err == nil && notStored == nil
	if err != nil {
		c.failedAt = time.Now()
	}
	return keys
}

// recentlyFailed reports whether an issuer is unreachable now, or was unreachable within the last
// recoveryTime.
func (s *Service) recentlyFailed(ctx context.Context, i trust.Issuer) bool {
	s.mu.Lock()
	failedAt := s.contactOf(i).failedAt
	s.mu.Unlock()
	return time.Since(failedAt) < recoveryTime || !s.nextFetch(i).wait(ctx)
}

// Run regularly fetches the public signing keys of the OpenID Connect issuers and stores them in
// the cluster, until ctx ends. The cluster thus learns a new key before the issuer signs with it,
// and removes a key that the issuer has withdrawn.
func (s *Service) Run(ctx context.Context) {
	for pause := minInterval; retry.Sleep(ctx, pause); pause = retryInterval {
		issuers := s.store.Issuers()
		s.mu.Lock()
		maps.DeleteFunc(s.contacts, func(_ string, c *contact) bool { return !slices.ContainsFunc(issuers, c.issuer.SameAs) })
		due := slices.DeleteFunc(issuers, func(i trust.Issuer) bool {
			c := s.contactOf(i)
			return c.current && time.Since(c.fetchedAt) < refreshInterval-2*retryInterval
		})
		s.mu.Unlock()
		for _, i := range due {
			s.nextFetch(i)
		}
	}
	s.mu.Lock() // no fetch starts afterwards
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
}

// Status returns the number of public signing keys that are stored for a JWT issuer. It also
// returns the error of this member's last attempt to fetch them.
func (s *Service) Status(i trust.Issuer) (keys int, problem error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.contactOf(i)
	return len(c.keys), c.problem
}

// Findings returns a problem report for each OpenID Connect issuer that this member cannot reach,
// or that rejects this member's client secret.
func (s *Service) Findings(member string) (found []kv.Finding) {
	for _, i := range s.store.Issuers() {
		if _, problem := s.Status(i); problem != nil {
			found = append(found, kv.NewFinding(kinds.Issuer, i.Name+" at "+member,
				fmt.Sprintf("%s cannot read the keys of the issuer %s: %v", member, i.Name, problem),
				"check that the issuer runs, is reachable, and lets the member read its keys; "+
					"if its keys have moved or its CA has changed, set the issuer again (--issuer-ca); logins use the stored keys"))
			if refusal, _ := errors.AsType[statusError](problem); refusal.body != "" {
				found[len(found)-1].Detail = "its response: " + refusal.body
			}
		} else if s.hasRejectedSecret(i) {
			found = append(found, kv.NewFinding(kinds.Issuer, i.Name+" at "+member,
				fmt.Sprintf("logins at %s fail, because the issuer %s rejects its client ID or secret", member, i.Name), checkSecret))
		}
	}
	for i := range found {
		found[i].Member = member
	}
	return found
}

// parseKeys extracts the public signing keys from a JSON Web Key Set. The second result contains
// the same keys as a sorted key set in JSON. Keys of unknown types are ignored (RFC 7517, section
// 5).
func parseKeys(data []byte) (keys []jose.JSONWebKey, stored string, err error) {
	var set struct{ Keys []json.RawMessage }
	if json.Unmarshal(data, &set) != nil {
		return nil, "", errors.New("the response is not a JSON Web Key Set")
	}
	var texts []string
	for _, raw := range set.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(raw) != nil || !k.IsPublic() || k.Use != "" && k.Use != "sig" {
			continue
		}
		if r, ok := k.Key.(*rsa.PublicKey); ok && r.N.BitLen() < minRSABits {
			continue
		}
		k = jose.JSONWebKey{Key: k.Key, KeyID: k.KeyID, Algorithm: k.Algorithm}
		if text, err := k.MarshalJSON(); err == nil {
			keys, texts = append(keys, k), append(texts, string(text))
		}
	}
	slices.Sort(texts)
	stored = `{"keys":[` + strings.Join(texts, ",") + "]}"
	if len(keys) == 0 || len(keys) > maxKeys || len(stored) > trust.MaxKeyBytes {
		return nil, "", fmt.Errorf("the response has %d usable signing keys, but must have 1 to %d, with at most %d KiB; RSA needs %d bits",
			len(keys), maxKeys, trust.MaxKeyBytes>>10, minRSABits)
	}
	return keys, stored, nil
}
