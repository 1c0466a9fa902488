package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Access contains the data of a [State] that decides who can use the cluster, such as its users,
// roles and tokens. It remains valid after [State.Close].
type Access struct {
	// Restored is true if this data comes from a cluster that was created by a restore. A user or
	// token that is missing there was not necessarily revoked: the restore may have lost it.
	Restored bool

	tables  *auth.Tables
	retired []machine.Fingerprint
	secrets keyclass.SecretRules
	backups kv.BackupSchedule
	revoked []string // the keys of package revokedkey

	// These fields describe the [State] that the data comes from: the time of its replicated clock,
	// and its revision.
	time     kv.Time
	revision kv.Revision
}

// Access returns the access control data in s, such as users, roles and tokens. The result also has
// fingerprints of the cryptographic keys that key rotations have retired.
func (s *State) Access() (Access, error) {
	a := Access{tables: s.machine.DatedAuthTables(), retired: s.machine.RetiredKeys(), secrets: s.machine.SecretKeys()}
	a.backups = s.machine.BackupSchedule().BackupSchedule
	status := s.machine.Status()
	a.time = status.Time
	a.revision = status.Revision
	prefix := []byte(revokedkey.Prefix)
	view := s.machine.View()
	defer view.Close()
	res, err := view.Range(&kv.Range{Key: prefix, End: kv.Prefix(prefix), KeysOnly: true})
	for _, k := range res.KVs {
		a.revoked = append(a.revoked, string(k.Key))
	}
	return a, err
}

// OnlyKeys returns a copy that keeps only the fingerprints of retired cryptographic keys. It drops
// everything else, such as users and tokens.
func (a Access) OnlyKeys() Access { return Access{retired: a.retired} }

// WithoutCredentials returns a copy of a without the users, roles, tokens, JWT issuers and login
// rules. A restore that uses the copy treats them as unknown, not as revoked.
func (a Access) WithoutCredentials() Access {
	a.tables = nil
	return a
}

// WithUnseen adds credentials to a, which is the access of a restored cluster. It returns the names
// of the added credentials.
//
// former is the access of the cluster before that one. A credential of former is added if the
// restored cluster has probably never had it, and so cannot have ended it. A credential is not
// added if it is in first, the oldest backup of the restored cluster. It is also not added if it is
// in selected, the state that is being restored now: the cluster may have ended it before its first
// backup.
func (a Access) WithUnseen(former, selected, first Access) (_ Access, added []string) {
	wasRevoked := func(id kv.TokenID) bool { return slices.Contains(a.revoked, revokedkey.Of(id)) }
	a.tables, added = a.tables.WithUnseen(former.tables.Shifted(a.time-former.time), wasRevoked, selected.tables, first.tables)
	return a, added
}

// Continues reports whether a seems to come from a cluster that was restored from a backup of
// earlier's cluster. This is a guess, because backups do not record where a cluster came from.
func (a Access) Continues(earlier Access) bool {
	hasRevoked := func(token kv.AccessToken) bool { return slices.Contains(a.revoked, revokedkey.Of(token.ID)) }
	knowsCredential := a.tables.SharesCredential(earlier.tables) || slices.ContainsFunc(earlier.tables.AccessTokens(), hasRevoked)
	// A restored cluster has a revision above minClock, because a restore derives the first
	// revision from the clock; see [Plan].Now. knowsCredential alone would not prove a restore,
	// because an unrelated cluster can reuse a root token.
	return a.revision > minClock && knowsCredential
}

// RaiseLevel raises the state to the feature level at which members serve. Call it before
// [State.TakeAccess] and [State.EndAccess], because a snapshot of a lower level omits limits,
// issuers and retired keys. Do not call [State.Apply] afterwards.
func (s *State) RaiseLevel() error { return s.machine.RaiseOffline() }

// TakeAccess replaces the users, roles, tokens, JWT issuers and login rules in s with the given
// ones. Do not call [State.Apply] afterwards.
func (s *State) TakeAccess(newest Access) { s.machine.ReplaceAccess(newest.tables, newest.time) }

// Lacks lists the credentials and permissions that newest has but s lacks, with one line of text
// per credential or role. It omits expired tokens, and the tokens of the machines on which the
// members run.
func (s *State) Lacks(newest Access, now time.Time) []string {
	if !s.machine.AuthTables().Enabled() {
		return nil
	}
	return s.machine.AuthTables().Lacks(newest.tables, now.UnixMilli())
}

// HasToken reports whether the state contains the access token to which secret belongs.
func (s *State) HasToken(secret string) bool {
	id, err := kv.ParseSecretToken(secret)
	return err == nil && slices.ContainsFunc(s.machine.AuthTables().AccessTokens(), func(t kv.AccessToken) bool { return t.ID == id })
}

// Ending tells [State.EndAccess] which credentials and permissions to remove from a restored state.
type Ending struct {
	// Tokens that have expired by this time are always removed.
	Now time.Time
	// Later contains the users, roles and tokens from newer states of the same cluster. Anything
	// that was revoked there is also removed from the restored state.
	Later []Access
	// KeepCredentials keeps the restored credentials valid, even if they were deleted or revoked
	// after the backup. Cryptographic keys that a key rotation has replaced stay invalid.
	KeepCredentials bool
	// If Machines is true, the restore removes all join tokens, and the root tokens of the old
	// cluster's machines.
	Machines bool
	// Encrypted is true if the backup location that is being restored from contains encrypted
	// backups.
	Encrypted bool
	// Recipients is a fingerprint of the public keys that encrypted the newest stored backup, or 0
	// if they are unknown.
	Recipients uint32
}

// EndAccess removes credentials and permissions from the restored state, such as expired or revoked
// ones. The argument selects what to remove. Do not call [State.Apply] afterwards.
func (s *State) EndAccess(e Ending) (auth.Ended, error) {
	ended := s.machine.EndAccess(auth.Ending{Now: e.Now.UnixMilli(), Machines: e.Machines}, nil)
	own, _ := archive.ParseRecipients(s.machine.BackupSchedule().Recipients) // invalid ones count as none
	otherRecipients := e.Recipients != 0 && e.Recipients != own.Fingerprint()
	lacksSourceRecipients := len(own) == 0 || otherRecipients
	if e.Encrypted && lacksSourceRecipients {
		s.machine.NoteEncryptedSource()
	}
	var revoked []string
	ownRetired := len(s.machine.RetiredKeys())
	for _, later := range e.Later {
		step := auth.Ending{Later: later.tables, Now: e.Now.UnixMilli()}
		if e.KeepCredentials && later.tables != nil {
			step.Later = nil
			later.revoked = nil
			// If the cluster's secrets were rotated after the backup, revoke the old root tokens of
			// the members' machines, even with KeepCredentials. Anyone with one of these tokens
			// could otherwise fetch the new secrets.
			step.Machines = len(later.retired) > ownRetired
			step.Except = later.tables
		}
		more := s.machine.EndAccess(step, later.retired)
		for _, change := range more.Changes {
			if later.Restored {
				change += " (a later cluster has ended this access, or was restored without it)"
			}
			ended.Changes = append(ended.Changes, change)
		}
		ended.Root = ended.Root || more.Root
		revoked = append(revoked, later.revoked...)
		s.machine.ExtendBackupRetention(&later.backups)
		if later.secrets.Expression() == "" {
			continue
		}
		if err := s.machine.ApplyOffline(machine.EncodeSecretKeys(nil, later.secrets, false)); err != nil {
			ended.Changes = append(ended.Changes, "secret keys: the later rules could not be applied; add them again")
		}
	}
	return ended, s.recordRevoked(revoked)
}

// recordRevoked creates the given store keys if they are missing. Each key records that one token
// was revoked. Without this record, a start with --root-token-file would make the token valid
// again.
func (s *State) recordRevoked(keys []string) error {
	slices.Sort(keys)
	var puts []kv.Op
	for _, key := range slices.Compact(keys) {
		if _, exists := s.machine.Get([]byte(key)); !exists {
			puts = append(puts, kv.Op{Kind: kv.OpPut, Key: []byte(key)})
		}
	}
	if len(puts) == 0 {
		return nil
	}
	return s.machine.ApplyOffline(machine.EncodeTxn(nil, &kv.Txn{Success: puts}))
}

// AddRootToken adds an access token with the role root. After this call, [State.Apply] must not be
// used.
func (s *State) AddRootToken(id kv.TokenID) error {
	token := kv.NewAccessToken{ID: id, Name: "restore-" + id.String(), Roles: []string{kv.RootName}}
	return s.machine.ApplyOffline(machine.EncodeCreateAccessToken(nil, &token))
}

// Retired reports whether any of the fingerprints belongs to a cryptographic key that a rotation
// has replaced.
func (s *State) Retired(keys []machine.Fingerprint) bool {
	return slices.ContainsFunc(s.machine.RetiredKeys(), func(key machine.Fingerprint) bool { return slices.Contains(keys, key) })
}

// Credentials lists a cluster's access tokens, users, JWT issuers and login rules by name.
type Credentials struct{ Tokens, Users, Issuers, Rules []string }

// Lines returns the kind and the name of each credential.
func (c Credentials) Lines() (lines []string) {
	for i, names := range [...][]string{c.Tokens, c.Users, c.Issuers, c.Rules} {
		for _, name := range names {
			lines = append(lines, fmt.Sprintf("%s %q", [...]string{"token", "user", "issuer", "rule"}[i], name))
		}
	}
	return lines
}

// Credentials lists the access tokens, users, JWT issuers and login rules in s. The result is empty
// if authentication is disabled.
func (s *State) Credentials() (c Credentials) {
	t := s.machine.AuthTables()
	if !t.Enabled() {
		return c
	}
	for _, token := range t.AccessTokens() {
		c.Tokens = append(c.Tokens, cmp.Or(token.Name, token.ID.String()))
	}
	for _, i := range t.Issuers() {
		c.Issuers = append(c.Issuers, i.Name)
	}
	for _, r := range t.Rules() {
		c.Rules = append(c.Rules, r.Name)
	}
	c.Users = t.Users()
	return c
}
