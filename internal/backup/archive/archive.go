// Package archive compresses and encrypts backups, and detects these formats when a backup is read.
// The result is a standard zstd frame inside a standard age file, so the programs age and zstd can
// read it.
package archive

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"
	"github.com/klauspost/compress/zstd"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// Errors for an encrypted backup that cannot be opened.
var (
	ErrNoIdentity    = errors.New("the backup is encrypted, and no private key was specified")
	ErrWrongIdentity = errors.New("the backup is encrypted for another key")
)

// Recipients are the public keys with which a backup is encrypted. Any one of the matching private
// keys can decrypt the backup.
type Recipients []age.Recipient

// Fingerprint returns a short hash of the public keys in r. It is 0 only if r is empty.
func (r Recipients) Fingerprint() uint32 {
	if len(r) == 0 {
		return 0
	}
	sum := sha256.Sum256([]byte(strings.Join(r.Texts(), " ")))
	return max(1, binary.BigEndian.Uint32(sum[:]))
}

// Texts returns the public keys in text form, sorted and without duplicates.
func (r Recipients) Texts() (keys []string) {
	for _, key := range r {
		keys = append(keys, fmt.Sprint(key))
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Identities are private keys.
type Identities []age.Identity

// ParseRecipients parses public keys. Its errors do not quote the input, because a user may have
// passed a private key by mistake.
func ParseRecipients(keys []string) (all Recipients, err error) {
	for _, key := range keys {
		if strings.Contains(strings.ToUpper(key), "AGE-SECRET-KEY-") {
			return nil, errors.New("this is a private key; 'age-keygen -y FILE' prints its public key")
		}
		//lint:ignore SA1019 its replacement refuses the X25519 keys of existing schedules
		parsed, err := age.ParseRecipients(strings.NewReader(strings.TrimSpace(key)))
		if err != nil {
			return nil, errors.New("must be a public key that starts with age1, as printed by age-keygen")
		}
		all = append(all, parsed...)
	}
	if len(all) > 0 {
		_, err = age.Encrypt(io.Discard, all...) // fails for keys that cannot be combined
	}
	return all, err
}

const maxIdentityBytes = 1 << 20

// ReadIdentities reads a file of age-keygen.
func ReadIdentities(r io.Reader) (Identities, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxIdentityBytes+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxIdentityBytes {
		return nil, errors.New("the file is larger than 1 MiB, so it is not a file of age-keygen")
	}
	var lines []string
	for line := range strings.Lines(textfile.Decode(data)) {
		lines = append(lines, strings.TrimSpace(line))
	}
	identities, err := age.ParseIdentities(strings.NewReader(strings.Join(lines, "\n")))
	if err != nil { // the text of the error can contain parts of a key
		return nil, errors.New("the file must contain private keys that start with AGE-SECRET-KEY-, without a passphrase")
	}
	return identities, nil
}

// Write compresses the data that the callback produces, and writes it to w. If public keys are
// given, it also encrypts the data for them. It uses one goroutine and about 5 MiB of memory. After
// an error, the output is incomplete and unreadable.
func Write(w io.Writer, to Recipients, write func(io.Writer) error) error {
	if len(to) == 0 {
		return compress(w, write)
	}
	encrypted, err := age.Encrypt(w, to...)
	if err != nil {
		return err
	}
	if err := compress(encrypted, write); err != nil {
		return err
	}
	return encrypted.Close()
}

func compress(w io.Writer, write func(io.Writer) error) error {
	z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	if err != nil {
		return err
	}
	if err := write(z); err != nil {
		return err
	}
	return z.Close()
}

// The first bytes of the formats.
const (
	ageMagic  = "age-encryption.org/"
	zstdMagic = "\x28\xb5\x2f\xfd"
	gzipMagic = "\x1f\x8b"
)

// maxWindow limits the window size in bytes, and thus the memory use, of zstd decompression. The
// zstd command has the same default limit.
const maxWindow = 128 << 20

// Open returns the content of r, which can be encrypted with age, compressed with zstd or gzip, or
// neither.
func Open(r io.Reader, keys Identities) (io.Reader, error) {
	in := bufio.NewReaderSize(r, 64<<10)
	armored := startsWith(in, armor.Header)
	if armored || startsWith(in, ageMagic) {
		r = in
		if armored {
			r = armor.NewReader(in)
		}
		plain, err := decrypt(r, keys)
		if err != nil {
			return nil, err
		}
		in = bufio.NewReader(plain)
	}
	if _, err := in.Peek(1); err != nil && err != io.EOF {
		return nil, err
	}
	switch {
	case startsWith(in, zstdMagic): // without concurrency, the decoder has no goroutine and needs no Close
		return zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	case startsWith(in, gzipMagic):
		return gzip.NewReader(in)
	}
	return in, nil
}

func startsWith(in *bufio.Reader, magic string) bool {
	start, _ := in.Peek(len(magic)) // after an error, the next read returns it
	return bytes.Equal(start, []byte(magic))
}

func decrypt(r io.Reader, keys Identities) (io.Reader, error) {
	if len(keys) == 0 {
		return nil, ErrNoIdentity
	}
	plain, err := age.Decrypt(r, keys...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
		return nil, ErrWrongIdentity
	}
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	return plain, nil
}
