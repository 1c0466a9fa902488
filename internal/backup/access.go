package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/layout/secretkey"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Access contains the data of a [State] that decides who can use the cluster, such as its users, roles and tokens. It remains valid
// after [State.Close].
type Access struct {
	// Restored is true if this Access comes from a later cluster that was itself created by a restore. The backups do not record the
	// point in time to which that cluster was restored.
	Restored bool

	tables  *auth.Tables
	retired []machine.Fingerprint
	secrets secretkey.Rules
	backups kv.BackupSchedule
	revoked []string // the keys of package revokedkey

	// The cluster time, the feature level and the revision of the state.
	time     kv.Time
	level    uint32
	revision kv.Revision
}

// Access returns the credentials of the state, and the fingerprints of the cluster keys that a key rotation has replaced.
func (s *State) Access() (Access, error) {
	a := Access{tables: s.machine.DatedAuthTables(), retired: s.machine.RetiredKeys(), secrets: s.machine.SecretKeys()}
	a.backups = s.machine.BackupSchedule().BackupSchedule
	status := s.machine.Status()
	a.time = status.Time
	a.revision = status.Revision
	a.level = s.machine.ClusterLevel()
	prefix := []byte(revokedkey.Prefix)
	view := s.machine.View()
	defer view.Close()
	res, err := view.Range(&kv.Range{Key: prefix, End: kv.Prefix(prefix), KeysOnly: true})
	for _, k := range res.KVs {
		a.revoked = append(a.revoked, string(k.Key))
	}
	return a, err
}

// OnlyKeys returns an Access that contains only the fingerprints of the cluster keys that a key rotation has replaced.
func (a Access) OnlyKeys() Access { return Access{retired: a.retired} }

// WithoutCredentials returns a copy of the Access without its users, roles, tokens, issuers and rules. If the copy is used in
// [Ending].Later, it causes no credential to be removed.
func (a Access) WithoutCredentials() Access {
	a.tables = nil
	return a
}

// WithUnseen adds credentials to a, which is the access of a restored cluster. It returns the names of the added credentials.
//
// former is the access of the cluster before that one. A credential of former is added if the restored cluster has probably
// never had it, and so cannot have ended it. A credential is not added if it is in first, the oldest backup of the restored
// cluster. It is also not added if it is in selected, the state that is being restored now: the cluster may have ended it
// before its first backup.
func (a Access) WithUnseen(former, selected, first Access) (_ Access, added []string) {
	wasRevoked := func(id kv.TokenID) bool { return slices.Contains(a.revoked, revokedkey.Of(id)) }
	a.tables, added = a.tables.WithUnseen(former.tables.Shifted(a.time-former.time), wasRevoked, selected.tables, first.tables)
	a.level = max(a.level, former.level)
	return a, added
}

// Continues reports whether the cluster of a was restored from the cluster of earlier. A backup does not record this, so Continues
// requires two indications: both clusters know the same credential, and the revision of a is so high that a restore must have derived
// it from the clock (see [Plan].Now). The credential alone proves nothing, because a new cluster can have the same root token.
func (a Access) Continues(earlier Access) bool {
	hasRevoked := func(token kv.AccessToken) bool { return slices.Contains(a.revoked, revokedkey.Of(token.ID)) }
	knowsCredential := a.tables.SharesCredential(earlier.tables) || slices.ContainsFunc(earlier.tables.AccessTokens(), hasRevoked)
	return a.revision > minClock && knowsCredential
}

// TakeAccess replaces the users, roles, tokens, issuers and rules of the state with those of newest. After this call, [State.Apply] must
// not be used.
func (s *State) TakeAccess(newest Access) error {
	if level := s.machine.ClusterLevel(); newest.level > level { // the snapshot would omit limits and suspensions
		return kv.Errorf(kv.FailedPrecondition, "the newest access needs feature level %d, but the restored state has level %d",
			newest.level, level)
	}
	s.machine.ReplaceAccess(newest.tables, newest.time)
	return nil
}

// Lacks describes the access that the newer state newest grants and that s does not grant, as one line of text per credential or role. It
// omits the tokens of machines, and tokens that have expired at the time now.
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

// Ending selects the credentials and permissions that [State.EndAccess] removes from a restored state. Tokens that have expired by the
// time Now are always removed.
type Ending struct {
	Now time.Time
	// Later contains the [Access] of newer states of the same cluster. Access that was withdrawn in one of these states is also
	// removed from the restored state.
	Later []Access
	// If KeepCredentials is true, credentials are retained even if they were deleted or revoked in the states in Later. Cluster keys
	// that a key rotation has replaced in these states still count as replaced.
	KeepCredentials bool
	// If Machines is true, the root tokens of the former machines and the join tokens are removed.
	Machines bool
	// Encrypted is true if the source of the restore has encrypted backups.
	Encrypted bool
	// Recipients is the fingerprint of the public keys for which the newest backup at the source of the restore is encrypted, or 0 if it is
	// unknown.
	Recipients uint32
}

// EndAccess removes the credentials and permissions that e selects from the state. After this call, [State.Apply] must not be used.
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
			// If the cluster's keys were rotated after the restored state, revoke the machines' old tokens despite KeepCredentials.
			// These tokens could otherwise be used to fetch the new keys.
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

// recordRevoked writes each of the given keys to the store, unless it already exists. Each key marks one token as revoked. Without such a
// key, the option --root-token-file would add the revoked token again.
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

// AddRootToken adds an access token with the role root. After this call, [State.Apply] must not be used.
func (s *State) AddRootToken(id kv.TokenID) error {
	token := kv.NewAccessToken{ID: id, Name: "restore-" + id.String(), Roles: []string{kv.RootName}}
	return s.machine.ApplyOffline(machine.EncodeCreateAccessToken(nil, &token))
}

// Retired reports whether a key rotation has replaced one of the cluster keys with the given fingerprints.
func (s *State) Retired(keys []machine.Fingerprint) bool {
	return slices.ContainsFunc(s.machine.RetiredKeys(), func(key machine.Fingerprint) bool { return slices.Contains(keys, key) })
}

// Credentials contains the names of the tokens, users, issuers and rules of a cluster.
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

// Credentials returns the credentials of the state. The result is empty if authentication is disabled.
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
