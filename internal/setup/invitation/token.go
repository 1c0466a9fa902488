package invitation

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"strconv"
	"time"

	"github.com/concord-kv/concord/kv"
)

// MaxUses is the maximum number of machines that can join with one token.
const MaxUses = 16

var joinFormat = format{JoinPrefix, "join token", "copy the complete token again, or run 'concord cluster invite' for a new one"}

// Target contains the addresses of a cluster, and the data needed to verify that the right cluster
// answers there.
type Target struct {
	Cluster kv.ClusterID
	// Pin is the SHA-256 of the public key of the cluster's authority.
	Pin [sha256.Size]byte
	// Endpoints contains client addresses of members. When the Target is encoded, the list is
	// shortened if necessary to fit a size limit.
	Endpoints []string
}

func (t *Target) append(b []byte) []byte {
	return appendAddrs(append(binary.BigEndian.AppendUint64(b, uint64(t.Cluster)), t.Pin[:]...), t.Endpoints)
}

func (r *reader) target() Target {
	return Target{Cluster: kv.ClusterID(r.uint64()), Pin: [sha256.Size]byte(r.bytes(sha256.Size)), Endpoints: r.addrs()}
}

// Token is a join token.
type Token struct {
	Target
	// PeerAddrs contains peer addresses of members.
	PeerAddrs []string
	Expires   time.Time // in whole milliseconds
	Uses      int

	secret [32]byte
}

// NewToken returns a token with a new secret.
func NewToken(t Target, peerAddrs []string, expires time.Time, uses int) Token {
	token := Token{Target: t, PeerAddrs: peerAddrs, Expires: expires, Uses: uses}
	_, _ = rand.Read(token.secret[:]) // never fails
	return token
}

// Encode returns the text of the token.
func (t *Token) Encode() string {
	b := append(appendAddrs(t.append(nil), t.PeerAddrs), t.secret[:]...)
	return joinFormat.encode(append(binary.BigEndian.AppendUint64(b, uint64(t.Expires.UnixMilli())), byte(t.Uses)))
}

// ParseToken decodes a join token. The token contains a secret, so error messages never include the
// input.
func ParseToken(text string) (Token, error) {
	r, err := joinFormat.decode(text)
	if err != nil {
		return Token{}, err
	}
	t := Token{Target: r.target(), PeerAddrs: r.addrs(), secret: [32]byte(r.bytes(32))}
	expires := r.uint64()
	t.Expires, t.Uses = time.UnixMilli(int64(expires)), r.byte()
	if !r.complete() || t.Uses < 1 || t.Uses > MaxUses || expires > 1<<47 || t.Encode() != text {
		return Token{}, joinFormat.invalid("it contains an invalid field")
	}
	return t, nil
}

// Entries returns the IDs under which the cluster stores this join token. A join token for n uses
// is stored as n access tokens. Each ID is a hash of the whole join token and a counter, so
// modifying the token makes it invalid.
func (t *Token) Entries() []kv.TokenID {
	text, all := t.Encode(), make([]kv.TokenID, t.Uses)
	for i := range all {
		all[i] = sha256.Sum256([]byte(text + "/" + strconv.Itoa(i+1)))
	}
	return all
}

var loginFormat = format{LoginPrefix, "login code", "copy the complete code again, or create a new one with 'concord token create --login'"}

// Login is a login code.
type Login struct {
	Target
	// Token is an access token.
	Token string
}

// Encode returns the text of the code.
func (l *Login) Encode() string {
	return loginFormat.encode(append(l.append(nil), l.Token[len(kv.TokenPrefix):]...))
}

// ParseLogin decodes a login code, as printed by 'concord token create --login'. The code contains
// a secret, so errors never quote it.
func ParseLogin(text string) (Login, error) {
	r, err := loginFormat.decode(text)
	if err != nil {
		return Login{}, err
	}
	l := Login{Target: r.target(), Token: kv.TokenPrefix + string(r.bytes(kv.SecretLength-len(kv.TokenPrefix)))}
	if _, err := kv.ParseSecretToken(l.Token); err != nil || !r.complete() || l.Encode() != text {
		return Login{}, loginFormat.invalid("it contains an invalid field")
	}
	return l, nil
}
