// Package password computes and checks password hashes. New hashes use argon2id. Existing bcrypt
// hashes, such as those of etcd, can be checked.
package password

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"

	"golang.org/x/crypto/argon2"
	"golang.org/x/crypto/bcrypt"

	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// Parameters of new hashes. 19 MiB and two passes are the minimum that the OWASP Password Storage
// Cheat Sheet (2025) recommends for argon2id. One hash takes about 30 ms of CPU time.
const (
	argonMemory  = 19 << 10 // KiB
	argonPasses  = 2
	argonThreads = 1
	argonSalt    = 16 // bytes
	argonKey     = 32 // bytes
)

// Users can supply ready-made password hashes. These limits on the cost parameters of such hashes
// bound the memory and CPU time of a password check.
const (
	maxArgonMemory = 256 << 10 // KiB
	maxArgonPasses = 16
	maxBcryptCost  = 14
)

// maxPending limits the number of password hashes that wait to be computed. A longer queue would be
// useless: 1000 hashes take about half a minute on one CPU, and clients time out before that.
const maxPending = 1000

// Hasher computes hashes. It limits the number of concurrent computations, because each one needs
// 19 MiB of memory and 30 ms of CPU time.
type Hasher struct {
	slots   int64 // each is one CPU and argonMemory
	queue   *workqueue.Queue
	pending atomic.Int64
	wrong   *wrongLogins
}

// NewHasher returns a Hasher that uses at most half of the CPUs, and a share of memoryLimit bytes.
// A limit of 0 means none.
func NewHasher(memoryLimit int64) *Hasher {
	slots := int64(runtime.GOMAXPROCS(0) / 2)
	if memoryLimit > 0 {
		slots = min(slots, resources.Budget(memoryLimit).Hashes()/(argonMemory<<10))
	}
	return newHasher(max(1, slots))
}

func newHasher(slots int64) *Hasher {
	return &Hasher{slots: slots, queue: workqueue.New(slots), wrong: newWrongLogins()}
}

// Pending returns the number of hashes that are being computed or wait to be computed.
func (h *Hasher) Pending() int64 { return h.pending.Load() }

// withSlots runs f, which needs the given memory in KiB, within the limit of concurrent hash
// computations. A hash that needs more than all slots runs alone. withSlots returns
// [kv.ErrOverloaded] if too many calls are waiting, or if this one would miss its deadline.
func (h *Hasher) withSlots(ctx context.Context, memory uint32, f func()) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	defer h.pending.Add(-1)
	pending := h.pending.Add(1)
	if pending > maxPending+h.slots {
		return kv.ErrOverloaded
	}
	slots := min(max(1, (int64(memory)+argonMemory-1)/argonMemory), h.slots)
	switch err := h.queue.Enter(ctx, slots); {
	case errors.Is(err, workqueue.ErrFull):
		return kv.ErrOverloaded
	case err != nil:
		return err
	}
	defer h.queue.Leave(slots)
	f()
	resources.MakeRoomFor(int64(memory) << 10) // or one slot could hold the memory of three hashes
	return nil
}

// Hash returns the hash of a new password.
func (h *Hasher) Hash(ctx context.Context, password string) (hash string, err error) {
	if len(password) > kv.MaxPassword {
		return "", kv.ErrPasswordTooLong
	}
	salt := make([]byte, argonSalt)
	_, _ = rand.Read(salt) // never returns an error
	err = h.withSlots(ctx, argonMemory, func() {
		key := argon2.IDKey([]byte(password), salt, argonPasses, argonMemory, argonThreads, argonKey)
		hash = fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$%s$%s", argon2.Version, argonMemory, argonPasses, argonThreads,
			base64.RawStdEncoding.EncodeToString(salt), base64.RawStdEncoding.EncodeToString(key))
	})
	return hash, err
}

// Check reports whether hash is the hash of password. An empty or invalid hash matches no password,
// but takes as long as a valid one, so that the response time does not reveal whether a user
// exists. If a login repeats a wrong password, Check computes no hash.
func (h *Hasher) Check(ctx context.Context, login Login, hash, password string) (match bool, err error) {
	if len(password) > kv.MaxPassword {
		return false, nil
	}
	tried := h.wrong.fingerprintOf(login, hash, password)
	if h.wrong.contains(tried) {
		return false, nil
	}
	memory, matches := comparison(hash)
	err = h.withSlots(ctx, memory, func() {
		if h.wrong.contains(tried) { // another call has checked it during the wait
			return
		}
		match = matches(password)
		if !match {
			h.wrong.add(tried)
		}
	})
	return match, err
}

// comparison returns the function that compares a password with hash, and its memory in KiB.
func comparison(hash string) (memory uint32, matches func(password string) bool) {
	if strings.HasPrefix(hash, "$2") {
		return 0, func(password string) bool {
			return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
		}
	}
	p, valid := parseArgon(hash)
	if !valid {
		p = argonHash{
			memory: argonMemory, passes: argonPasses, threads: argonThreads, salt: make([]byte, argonSalt), key: make([]byte, argonKey),
		}
	}
	return p.memory, func(password string) bool {
		key := argon2.IDKey([]byte(password), p.salt, p.passes, p.memory, p.threads, uint32(len(p.key)))
		return subtle.ConstantTimeCompare(key, p.key) == 1 && valid
	}
}

// CheckFormat returns an error if hash has an unknown format or is too expensive to check.
func CheckFormat(hash string) error {
	if cost, err := bcrypt.Cost([]byte(hash)); err == nil && cost <= maxBcryptCost {
		return nil
	}
	if _, ok := parseArgon(hash); ok {
		return nil
	}
	return kv.Errorf(kv.InvalidArgument,
		"invalid password hash: must be a bcrypt string with a cost of at most %d, or an argon2id string with at most %d MiB and %d passes",
		maxBcryptCost, maxArgonMemory>>10, maxArgonPasses)
}

// argonHash contains the fields of an argon2id hash (RFC 9106).
type argonHash struct {
	memory, passes uint32 // memory in KiB
	threads        uint8
	salt, key      []byte
}

// parseArgon parses a hash in the PHC string format.
func parseArgon(hash string) (h argonHash, ok bool) {
	parts := strings.Split(hash, "$")
	if len(parts) != 6 || parts[0] != "" {
		return h, false
	}
	if parts[1] != "argon2id" || parts[2] != fmt.Sprintf("v=%d", argon2.Version) {
		return h, false
	}
	if _, err := fmt.Sscanf(parts[3], "m=%d,t=%d,p=%d", &h.memory, &h.passes, &h.threads); err != nil {
		return h, false
	}
	var saltErr, keyErr error
	h.salt, saltErr = base64.RawStdEncoding.DecodeString(parts[4])
	h.key, keyErr = base64.RawStdEncoding.DecodeString(parts[5])
	if saltErr != nil || keyErr != nil {
		return h, false
	}
	isLongEnough := len(h.salt) >= 8 && len(h.key) >= 16
	isComputable := h.threads > 0 && h.passes > 0
	isAffordable := h.passes <= maxArgonPasses && h.memory <= maxArgonMemory
	return h, isLongEnough && isComputable && isAffordable
}
