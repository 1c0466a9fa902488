package machine

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// From feature level 4, the state contains the wall-clock deadlines of access tokens, and the
// retired cluster secrets and certificate authorities. Without these records, an expired token or a
// replaced key could be valid again after downtime or a restore.
//
//	command = n fingerprint (32 bytes)…
//	section = string n fingerprint…        the string contains the deadlines of the access tokens

// Fingerprint is the SHA-256 that identifies a cluster secret or a certificate authority.
type Fingerprint = [32]byte

// maxRetiredKeys is the maximum length of [Machine.RetiredKeys]. It is enough to replace both the
// cluster secret and the certificate authority every day for 20 years.
const maxRetiredKeys = 1 << 14

// RetiredKeys returns the fingerprints of the cluster secrets and certificate authorities that the
// cluster has replaced. The caller must not modify the result.
func (m *Machine) RetiredKeys() []Fingerprint { return m.config.Load().retired }

// EncodeRetireKeys encodes a command that adds the given fingerprints to [Machine.RetiredKeys].
func EncodeRetireKeys(dst []byte, keys []Fingerprint) []byte {
	dst = binary.AppendUvarint(append(dst, byte(kindRetireKeys), 0), uint64(len(keys)))
	for _, key := range keys {
		dst = append(dst, key[:]...)
	}
	return dst
}

func (m *Machine) runRetireKeys(d *decoder) any {
	keys := make([]Fingerprint, d.count(len(Fingerprint{})))
	for i := range keys {
		copy(keys[i][:], d.take(uint64(len(keys[i]))))
	}
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level4, "the record of retired keys"); err != nil {
		return err
	}
	m.retire(keys)
	return m.headerResult()
}

// retire records the fingerprints of replaced cluster secrets and certificate authorities in
// [Machine.RetiredKeys]. A key rotation must never fail because this list is full. So above
// maxRetiredKeys, retire drops the oldest fingerprints.
func (m *Machine) retire(keys []Fingerprint) {
	c := *m.config.Load()
	c.retired = slices.Clone(c.retired)
	for _, key := range keys {
		if !slices.Contains(c.retired, key) {
			c.retired = append(c.retired, key)
			m.applied.hash.bytes(key[:])
		}
	}
	c.retired = c.retired[max(0, len(c.retired)-maxRetiredKeys):]
	m.setConfig(&c)
}

// setDeadlines gives a wall-clock deadline to each access token that has a TTL but no deadline yet.
// Normally, this affects only new tokens. When the cluster reaches feature level 4, it also affects
// the existing ones.
func (m *Machine) setDeadlines() {
	if m.ClusterLevel() < Level4 {
		return
	}
	old := m.AuthTables()
	if next := old.WithDeadlines(m.applied.time, m.recorder.wall); next != old {
		m.applied.hash.bytes(next.AppendDeadlines(nil))
		m.access.set(next, m.access.tokens)
	}
}

// recordLineage records that the current caller has created the access token with this ID. It
// modifies "next", the auth tables after the command. It does nothing if the token already exists
// in "old".
func (m *Machine) recordLineage(old, next *auth.Tables, id kv.TokenID) {
	if _, existed := old.AccessToken(id); !existed && m.ClusterLevel() >= Level4 {
		next.RecordTokenCreator(id, &m.access.caller)
	}
}

// EndAccess keeps a restored backup from bringing back credentials that have since expired or been
// revoked; see [auth.Tables.End]. Call it only between Restore and Bootstrap.
func (m *Machine) EndAccess(e auth.Ending, retired []Fingerprint) auth.Ended {
	e.Time = m.applied.time
	next, ended := m.DatedAuthTables().End(e)
	// End all logins, because the restored state does not show which users have logged out since
	// the backup. Clients log in again by themselves.
	m.access.set(next, auth.NewLoginTokens())
	m.retire(retired)
	return ended
}

// DatedAuthTables is like [Machine.AuthTables], but fills in the tokens' wall-clock expiry times if
// the wall-clock time is known. Clusters below feature level 4 do not store these times.
func (m *Machine) DatedAuthTables() *auth.Tables {
	return m.AuthTables().WithDeadlines(m.applied.time, m.recorder.wall)
}

// ReplaceAccess installs the users, roles and tokens from another state machine, and ends all
// logins. Call it only between Restore and Bootstrap.
//
// The argument "at" is the current time of that other state machine. It is needed to preserve the
// remaining lifetime of each token.
func (m *Machine) ReplaceAccess(tables *auth.Tables, at kv.Time) {
	m.access.set(tables.Shifted(m.applied.time-at), auth.NewLoginTokens())
}

// EndLogins deletes all login tokens, so that every client must log in again. It may only be called
// during the offline recovery of a cluster, before the recovery writes the snapshot from which all
// members start.
func (m *Machine) EndLogins() { m.access.set(m.AuthTables(), auth.NewLoginTokens()) }

// ApplyOffline applies a command outside of the Raft log. It may only be called after Restore and
// before Bootstrap.
func (m *Machine) ApplyOffline(command []byte) error {
	var results [1]any
	m.Apply(Position{Index: uint64(m.applied.index) + 1, Term: uint64(m.applied.term)}, [][]byte{command}, results[:])
	err, _ := results[0].(error)
	return err
}

func (c *stateSnapshot) writeEnded(s *sectionWriter) {
	s.bytes(c.access.tables.AppendDeadlines(nil))
	s.uint(uint64(len(c.config.retired)))
	for _, key := range c.config.retired {
		s.raw(string(key[:]))
	}
}

func (c *stateSnapshot) readEnded(s *sectionReader) {
	if err := c.access.tables.DecodeDeadlines(s.bytes(kv.MaxAccessTokens * binary.MaxVarintLen64)); err != nil {
		s.failf("deadlines of tokens: %w", err)
	}
	s.repeat(maxRetiredKeys, func() {
		var key Fingerprint
		copy(key[:], s.take(uint64(len(key))))
		c.config.retired = append(c.config.retired, key)
	})
}

func (c *stateSnapshot) readCredentials(s *sectionReader) {
	if err := c.access.tables.DecodeRecords(s.bytes(math.MaxInt32), c.access.tokens); err != nil {
		s.failf("records of credentials: %w", err)
	}
}
