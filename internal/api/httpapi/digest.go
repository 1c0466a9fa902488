package httpapi

import (
	"crypto/sha256"
	"encoding/hex"
)

// Digest is a hash of a client's copy of some data. A member compares it with its own data, and
// need not send this data if they are equal. Each route defines how the hash is computed.
type Digest [sha256.Size]byte

func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// Digest returns the value of a parameter that is a [Digest], or nil if the request does not have
// the parameter.
func (p *Params) Digest(name string) *Digest {
	if !p.Has(name) {
		return nil
	}
	text := p.TextOrEmpty(name)
	decoded, err := hex.DecodeString(text)
	if err != nil || len(decoded) != sha256.Size {
		p.invalid(name, text, "write 64 hexadecimal digits")
		return nil
	}
	return (*Digest)(decoded)
}
