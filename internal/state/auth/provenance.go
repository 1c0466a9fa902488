package auth

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// provenance says where an access token comes from; see [kv.AccessToken]. It was added in feature
// level 3, so it is encoded separately from the tokens.
//
// For each token that has a provenance, the encoding contains the token's index and these three
// fields.
type provenance struct{ machine, creator, origin string }

func (p *provenance) append(dst []byte) []byte {
	if *p == (provenance{}) {
		return dst
	}
	return appendString(appendString(appendString(dst, p.machine), p.creator), p.origin)
}

// AppendProvenances encodes the fields Machine, Creator and Origin of each access token that has
// any of them, and appends them to dst.
func (t *Tables) AppendProvenances(dst []byte) []byte {
	for i, a := range t.accessTokens.list {
		if a.provenance != (provenance{}) {
			dst = a.provenance.append(binary.AppendUvarint(dst, uint64(i)))
		}
	}
	return dst
}

// DecodeProvenances reads the result of [Tables.AppendProvenances] into t. It modifies t, so call
// it only directly after [Decode].
func (t *Tables) DecodeProvenances(data []byte) error {
	r, list := reader{data: data}, t.accessTokens.list
	for next := uint64(0); len(r.data) > 0; next++ {
		at := r.atMost(math.MaxInt32)
		p := provenance{machine: r.string(kv.MaxTokenName), creator: r.string(math.MaxInt32), origin: r.string(kv.MaxTokenName)}
		if at < next || at >= uint64(len(list)) || p == (provenance{}) {
			return cmp.Or(r.err, errInvalidTables)
		}
		list[at].provenance = p
		next = at
	}
	return r.err
}

// Origin traces the caller's access token back to a member's host, and returns that host's name, or
// "". For example, if the token of host n1 creates token A, and A creates B, all three have the
// origin "n1".
func (s *Subject) Origin() string {
	if s.accessToken == nil {
		return ""
	}
	token := s.accessToken.export()
	return cmp.Or(token.MachineName(), token.Origin)
}

// CreateMachineToken is like [Tables.CreateAccessToken], but creates the root token for a member's
// host.
func (t *Tables) CreateMachineToken(n *kv.AccessToken) (*Tables, error) {
	validName := n.Machine != "" && checkLabel(n.Machine) == nil
	permanentRoot := n.Expires == 0 && slices.Contains(n.Roles, kv.RootName)
	if !validName || !permanentRoot {
		return nil, kv.Errorf(kv.InvalidArgument, "the token of a machine needs a valid machine name, the role root, and no TTL")
	}
	old := t.findAccessToken(n.ID)
	existsAsRoot := old != nil && old.expires == 0 && old.grants.root
	if !existsAsRoot || old.machine != "" {
		return t.CreateAccessToken(n)
	}
	// The root token already exists, but belongs to no machine yet. Assign it to n.Machine.
	changed := *old
	changed.machine = n.Machine
	return t.replaceAccessToken(old, &changed), nil
}
