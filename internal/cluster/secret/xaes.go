package secret

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/subtle"
	"fmt"
)

// Sizes in bytes.
const (
	xaesNonce    = 24
	xaesOverhead = 16
)

// xaes implements XAES-256-GCM (https://c2sp.org/XAES-256-GCM): AES-256-GCM with nonces
// of 24 bytes. It derives a new AES key from the first 12 bytes of each nonce with CMAC
// (NIST SP 800-108r1, counter mode). The last 12 bytes are the nonce of AES-GCM.
//
// Concord uses it for multicast beacons, which have random nonces. With plain AES-GCM a
// key is safe for only 2^32 random nonces, and the beacons of a large cluster can exceed
// this number during the lifetime of a cluster secret. XAES-256-GCM allows 2^80.
//
// The standard library has no XAES-256-GCM. The tests check this implementation with the
// test vectors of the specification. The format must not change, because released
// versions use it.
type xaes struct {
	block cipher.Block
	k1    [aes.BlockSize]byte
}

func newXAES(key []byte) (*xaes, error) {
	if len(key) != 32 {
		return nil, fmt.Errorf("invalid XAES-256-GCM key: %d bytes instead of 32", len(key))
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	x := &xaes{block: block}
	block.Encrypt(x.k1[:], x.k1[:])
	var carry byte
	for i := len(x.k1) - 1; i >= 0; i-- {
		highBit := x.k1[i] >> 7
		x.k1[i] = x.k1[i]<<1 | carry
		carry = highBit
	}
	x.k1[len(x.k1)-1] ^= carry * 0x87 // constant time: no branch depends on the key
	return x, nil
}

func (*xaes) NonceSize() int { return xaesNonce }
func (*xaes) Overhead() int  { return xaesOverhead }

func (x *xaes) derive(nonce []byte) cipher.AEAD {
	key := make([]byte, 2*aes.BlockSize)
	for i := range 2 {
		half := key[i*aes.BlockSize:][:aes.BlockSize]
		copy(half, []byte{0, byte(i + 1), 'X', 0})
		copy(half[4:], nonce[:12])
		subtle.XORBytes(half, half, x.k1[:])
		x.block.Encrypt(half, half)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		panic(err) // cannot happen: the key has 32 bytes
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic(err) // cannot happen: AES is a valid block cipher for GCM
	}
	return aead
}

func (x *xaes) Seal(dst, nonce, plaintext, additional []byte) []byte {
	if len(nonce) != xaesNonce {
		panic("XAES-256-GCM requires a nonce of 24 bytes")
	}
	return x.derive(nonce).Seal(dst, nonce[12:], plaintext, additional)
}

func (x *xaes) Open(dst, nonce, ciphertext, additional []byte) ([]byte, error) {
	if len(nonce) != xaesNonce {
		panic("XAES-256-GCM requires a nonce of 24 bytes")
	}
	return x.derive(nonce).Open(dst, nonce[12:], ciphertext, additional)
}
