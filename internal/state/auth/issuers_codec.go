package auth

import (
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
)

// The formats of issuers, rules and external logins, from feature level 4. codec.go explains the
// notation.
//
//	change = op issuer rule
//	trust  = counter n (issuer lineage)… n (rule lineage)… n (identity time)… logins
//	logins = tokens (rule-set wall-deadline)…    one pair for each token
//	issuer = name url audience scopes keys-url ca auth-url token-url keys browser kubernetes version
//	rule   = name issuer n claim… n role… ttl serial

func issuerTexts(i *trust.Issuer) []*string {
	return []*string{&i.Name, &i.URL, &i.Audience, &i.Scopes, &i.KeysURL, &i.CA, &i.AuthURL, &i.TokenURL, &i.Keys}
}

func appendIssuer(dst []byte, i *trust.Issuer) []byte {
	for _, text := range issuerTexts(i) {
		dst = appendString(dst, *text)
	}
	return binary.AppendUvarint(appendBool(appendBool(dst, i.Browser), i.Kubernetes), i.Version)
}

func (r *reader) issuer() (i trust.Issuer) {
	for _, text := range issuerTexts(&i) {
		*text = r.string(math.MaxInt32)
	}
	i.Browser = r.bool()
	i.Kubernetes = r.bool()
	i.Version = r.atMost(math.MaxUint64)
	return i
}

func appendRule(dst []byte, r *trust.Rule) []byte {
	dst = appendStrings(appendStrings(appendString(appendString(dst, r.Name), r.Issuer), r.Claims), r.Roles)
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(r.TTL)), r.Serial)
}

func (r *reader) rule() trust.Rule {
	return trust.Rule{
		Name: r.string(math.MaxInt32), Issuer: r.string(math.MaxInt32), Claims: r.texts(), Roles: r.texts(),
		TTL: time.Duration(r.atMost(math.MaxUint64)), Serial: r.atMost(math.MaxUint64),
	}
}

func (r *reader) texts() (list []string) {
	r.repeat(func() { list = append(list, r.string(math.MaxInt32)) })
	return list
}

// Append appends the encoded change to dst.
func (c *TrustChange) Append(dst []byte) []byte {
	return appendRule(appendIssuer(append(dst, byte(c.Op)), &c.Issuer), &c.Rule)
}

// DecodeTrustChange decodes a result of [TrustChange.Append].
func DecodeTrustChange(data []byte) (_ TrustChange, ok bool) {
	r := reader{data: data}
	c := TrustChange{Op: TrustOp(r.atMost(uint64(DeleteRule))), Issuer: r.issuer(), Rule: r.rule()}
	return c, r.err == nil && len(r.data) == 0 && c.Op != 0
}

// AppendTrust encodes the state for logins with external JWTs, and appends it to dst. This state
// includes the trusted issuers, the login rules and the current logins.
func (t *Tables) AppendTrust(dst []byte, logins *LoginTokens) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, t.counter), uint64(len(t.issuers)))
	for _, i := range t.issuers {
		dst = appendStrings(appendIssuer(dst, &i.Issuer), i.lineage)
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.rules)))
	for _, r := range t.rules {
		dst = appendStrings(appendRule(dst, &r.Rule), r.lineage)
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.cutoffs)))
	for _, c := range t.cutoffs {
		dst = binary.AppendUvarint(appendString(dst, c.identity), uint64(c.time))
	}
	dst = logins.External.Append(dst)
	for _, token := range logins.External.byMark.Values() {
		dst = binary.AppendUvarint(appendString(dst, token.rules), uint64(token.WallDeadline))
	}
	return dst
}

// DecodeTrust decodes JWT issuers, login rules and external logins, as encoded by
// [Tables.AppendTrust]. It modifies t and logins in place. Tables are otherwise immutable, so call
// it only directly after [Decode].
func (t *Tables) DecodeTrust(data []byte, logins *LoginTokens) error {
	r := reader{data: data}
	t.counter = r.atMost(math.MaxUint64)
	t.byRules = new(sync.Map)
	r.repeat(func() { t.issuers = append(t.issuers, &issuer{Issuer: r.issuer(), lineage: r.texts()}) })
	r.repeat(func() { t.rules = append(t.rules, &rule{Rule: r.rule(), lineage: r.texts()}) })
	r.repeat(func() {
		t.cutoffs = append(t.cutoffs, cutoff{
			identity: r.string(math.MaxInt32),
			time:     int64(r.atMost(math.MaxInt64)),
		})
	})
	r.loginTokens(logins.External)
	for _, token := range logins.External.byMark.Values() {
		token.rules = ruleSet(r.string(math.MaxInt32))
		token.WallDeadline = int64(r.atMost(math.MaxInt64))
	}
	if len(r.data) > 0 {
		return errInvalidTables
	}
	return r.err
}
