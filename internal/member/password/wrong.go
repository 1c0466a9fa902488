package password

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sync"
)

// generationSize is the number of latest wrong logins that a Hasher remembers at least.
const generationSize = 1 << 14

// Login identifies the logins that can share the result of a wrong password. The fields keep a fast
// response from revealing what another address has tried, or which users exist or have changed.
type Login struct {
	Address, User string
	// AuthRevision is the revision of all users and roles.
	AuthRevision uint64
}

// fingerprint is a keyed hash of a Login, the stored hash and a password.
type fingerprint uint64

// wrongLogins remembers failed checks. Otherwise programs that repeat an outdated password would
// fill the queue of the Hasher.
type wrongLogins struct {
	key []byte // exists only in this process

	mu            sync.Mutex
	recent, older map[fingerprint]bool
}

func newWrongLogins() *wrongLogins {
	return &wrongLogins{key: []byte(rand.Text()), recent: map[fingerprint]bool{}}
}

func (w *wrongLogins) fingerprintOf(login Login, hash, password string) fingerprint {
	mac := hmac.New(sha256.New, w.key)
	fmt.Fprintf(mac, "%q %q %d %q %q", login.Address, login.User, login.AuthRevision, hash, password)
	return fingerprint(binary.BigEndian.Uint64(mac.Sum(nil)))
}

func (w *wrongLogins) contains(f fingerprint) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recent[f] || w.older[f]
}

func (w *wrongLogins) add(f fingerprint) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.recent) == generationSize {
		w.recent, w.older = map[fingerprint]bool{}, w.recent
	}
	w.recent[f] = true
}
