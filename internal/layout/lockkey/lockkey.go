// Package lockkey recognizes the keys of the clients that hold a lock, lead an election, or wait
// for one of these.
package lockkey

import (
	"bytes"
	"strconv"

	"github.com/concord-kv/concord/kv"
)

// LastRun is appended to the name of a lock to form the key in which 'concord lock --once-per'
// records its last run.
const LastRun = ".once-per"

// Name returns the name of the lock to which a key belongs. A lock key has the form NAME/LEASE,
// where LEASE is the ID of the key's own lease. So a key of the lock "a/b" is not mistaken for one
// of the lock "a".
func Name(key []byte, lease kv.LeaseID) (name string, ok bool) {
	i := bytes.LastIndexByte(key, '/')
	if i < 1 || lease == 0 {
		return "", false
	}
	last := string(key[i+1:])
	// Go clients write the ID in hexadecimal, and npm's etcd3 in decimal.
	for _, base := range []int{16, 10} {
		if id, err := strconv.ParseUint(last, base, 64); err == nil && kv.LeaseID(id) == lease {
			return string(key[:i]), true
		}
	}
	return "", false
}
