// Package invitation encodes join tokens and login codes. Both contain a secret, and tell a machine
// how to find and recognize a cluster.
//
// The encoded form is a prefix followed by base 62 digits, so that a double click selects all of
// it. The digits encode a version, the fields and a CRC-32. The CRC covers the prefix, the version
// and the fields.
package invitation

import (
	"encoding/binary"
	"hash/crc32"
	"math/big"
	"net"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/kv"
)

const (
	version = 1
	base    = 62
	// MaxLength is the maximum length of a join token or login code in bytes. A user must be able
	// to paste it into a macOS terminal, which accepts lines of up to 1024 bytes.
	MaxLength = 1000
	// maxAddrBytes limits the encoded size of one list of addresses, so that a join token or login
	// code is shorter than MaxLength.
	maxAddrBytes = 300
)

// format describes one kind of encoded text: join tokens or login codes.
type format struct {
	prefix, name string
	// The field "again" holds the advice to show if a join token or login code is damaged.
	again string
}

// These are the prefixes of join tokens and login codes.
//
// Both must start with kv.TokenPrefix, so that a member rejects them as malformed if a client sends
// them as access tokens. This matters because join tokens are stored together with the real access
// tokens.
const (
	JoinPrefix  = kv.TokenPrefix + "join_"
	LoginPrefix = kv.TokenPrefix + "login_"
)

func (f *format) encode(fields []byte) string {
	b := append([]byte{version}, fields...)
	b = binary.BigEndian.AppendUint32(b, f.checksum(b))
	return f.prefix + new(big.Int).SetBytes(b).Text(base)
}

func (f *format) checksum(b []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE([]byte(f.prefix)), crc32.IEEETable, b)
}

// invalid returns the error for an invalid join token or login code. The error never quotes the
// input, which contains a secret.
func (f *format) invalid(reason string) error {
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid %s: %s", f.name, reason), f.again)
}

func (f *format) decode(text string) (*reader, error) {
	digits, ok := strings.CutPrefix(text, f.prefix)
	switch {
	case !ok && strings.HasPrefix(text, JoinPrefix):
		return nil, f.invalid("this is a join token, for 'concord join'")
	case !ok && strings.HasPrefix(text, LoginPrefix):
		return nil, f.invalid("this is a login code, for 'concord login'")
	case !ok:
		return nil, f.invalid("it must begin with " + f.prefix)
	case len(text) > MaxLength:
		return nil, f.invalid("it has more than " + strconv.Itoa(MaxLength) + " characters")
	}
	var b []byte
	if n, ok := new(big.Int).SetString(digits, base); ok && n.Sign() > 0 && n.Text(base) == digits {
		b = n.Bytes()
	}
	end := len(b) - crc32.Size
	switch {
	case end < 1 || binary.BigEndian.Uint32(b[end:]) != f.checksum(b[:end]):
		return nil, f.invalid("it is incomplete or was changed")
	case b[0] != version:
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the %s has the unknown version %d", f.name, b[0]),
			"install the version of Concord that the members run")
	}
	return &reader{rest: b[1:end]}, nil
}

// reader decodes the fields of a join token or login code. After an error, each further read
// returns a zero value.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) bytes(n int) []byte {
	r.failed = r.failed || n > len(r.rest)
	if r.failed {
		return make([]byte, n)
	}
	b := r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

func (r *reader) byte() int      { return int(r.bytes(1)[0]) }
func (r *reader) uint64() uint64 { return binary.BigEndian.Uint64(r.bytes(8)) }

func (r *reader) addrs() (all []string) {
	for range r.byte() {
		addr := string(r.bytes(r.byte()))
		r.failed = r.failed || !isAddr(addr)
		all = append(all, addr)
	}
	r.failed = r.failed || len(all) == 0
	return all
}

// complete reports whether r has decoded its whole input without an error.
func (r *reader) complete() bool { return !r.failed && len(r.rest) == 0 }

func isAddr(addr string) bool {
	host, port, err := net.SplitHostPort(addr)
	n, portErr := strconv.ParseUint(port, 10, 16)
	unusual := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`/,\"'?#@`, r) }
	return err == nil && portErr == nil && n > 0 && host != "" && !strings.ContainsFunc(host, unusual)
}

// appendAddrs encodes addrs and appends them to b. It skips invalid addresses, and those that would
// make the encoded list longer than maxAddrBytes.
func appendAddrs(b []byte, addrs []string) []byte {
	count := len(b)
	b = append(b, 0)
	for _, addr := range addrs {
		if isAddr(addr) && len(addr) <= 255 && len(b)-count+len(addr) < maxAddrBytes {
			b = append(append(b, byte(len(addr))), addr...)
			b[count]++
		}
	}
	return b
}
