package backupsource

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// Machine describes the host on which 'concord init --start' restores a backup. After the restore,
// that command creates an access token with the role root for this host.
type Machine struct {
	// Secrets and Authorities contain the fingerprints of the keys that were found in KeysDir. They
	// are nil if the machine has created new keys.
	Secrets, Authorities [][sha256.Size]byte
	KeysDir              string
	// ReplaceSecret durably replaces the secrets from KeysDir by a new one.
	ReplaceSecret func() error
	// Token is the root token found in KeysDir, or "". If the backup contains this token, KeysDir
	// belongs to the backed-up cluster.
	Token string
	// Pod is true for a restore in a Kubernetes pod. A pod does not generate a root token. It
	// registers the token from its Kubernetes Secret in the cluster instead.
	Pod bool
}

// rootTokenFile is the file in the data directory that receives a new root token.
const rootTokenFile = "root.token"

// accessReport collects the text that tells the operator which credentials and permissions are
// valid again after a restore from a backup.
type accessReport struct {
	strings.Builder
	rootToken string // empty if the operator needs no new one
}

// loadWithoutEndedAccess loads the backup s and verifies its state hash. It then removes the
// credentials and permissions that have expired or were revoked since the backup.
func (o *Options) loadWithoutEndedAccess(s *Selected, report *accessReport) (*backup.State, error) {
	// Read the newest backups to learn which credentials have been revoked. Do this before loading
	// the backup that is being restored, so that only one backup is in memory at a time.
	var others []laterState
	for _, r := range slices.Concat(s.earlier, s.copies, s.later) {
		others = append(others, readNewest(r, report))
	}
	for _, r := range s.following {
		l := readNewest(r, report)
		l.access.Restored = true
		if o.newestAccess {
			l.first = readFirst(r)
		}
		others = append(others, l)
	}
	state, err := s.Load()
	if err != nil {
		return nil, err
	}
	if err := o.settleAccess(state, s, others, report); err != nil {
		state.Close()
		return nil, err
	}
	return state, nil
}

// settleAccess decides which credentials and permissions are valid in the restored cluster.
//
// The caller passes one laterState for each backup reader in s, in this order: s.earlier, s.copies,
// s.later, s.following.
func (o *Options) settleAccess(state *backup.State, s *Selected, others []laterState, report *accessReport) error {
	ending := backup.Ending{
		Now: time.Now(), KeepCredentials: o.keepAccess, Encrypted: s.hasKey || s.recipients != 0, Recipients: s.recipients,
	}
	// Print a warning for each time that the cluster was restarted from an old copy of its data.
	// Such a restart can make revoked credentials valid again. They cannot be removed
	// automatically, because they look newly created.
	for _, r := range s.earlier {
		fmt.Fprintf(report, "warning: the cluster continued with an old copy of its data, which can lack the last revocations before %s\n",
			FormatTime(r.Series.Newest().To))
	}
	for _, r := range s.copies {
		fmt.Fprintf(report, "warning: %s ran next to the selected cluster, so its credentials and revocations do not count\n", r.Series.ID())
	}
	forks := len(s.earlier) + len(s.copies)
	for _, l := range others[:forks] {
		ending.Later = append(ending.Later, l.access.OnlyKeys())
	}
	own, err := state.Access()
	if err != nil {
		return err
	}
	later, known := s.continuation(state, own, others[forks:], report)
	if err := state.RaiseLevel(); err != nil {
		return fmt.Errorf("raise the feature level: %w", err)
	}
	if o.keepAccess {
		known = s.time
	}
	if o.newestAccess && len(s.later)+len(later) > 0 {
		if err := takeNewestAccess(state, own, later, report); err != nil {
			return usererr.WithHint(err, "Omit --newest-access. The restore then lists who can no longer get in.")
		}
	}
	for _, l := range later {
		// With --newest-access, do not search the backup l for revoked credentials. The restore
		// uses the credentials of the newest backup, and any that are too new to be in l would look
		// revoked.
		if o.newestAccess {
			l.access = l.access.WithoutCredentials()
		}
		ending.Later = append(ending.Later, l.access)
	}
	// Revoke the root tokens of the backed-up cluster's machines, unless this machine has one of
	// that cluster's tokens or is a Kubernetes pod.
	ending.Machines = o.Machine != nil && !o.Machine.Pod && !state.HasToken(o.Machine.Token)
	ended, err := state.EndAccess(ending)
	if err != nil { // a quota or an alarm must not prevent a restore
		fmt.Fprintf(report, "warning: remove revoked tokens from --root-token-file, because their revocation was not recorded: %v\n", err)
	}
	report.list("This access has ended, and was not restored:", ended.Changes)
	lacking := lackingAccess(state, later, ending.Now)
	if o.newestAccess {
		report.list("A later cluster or branch lacks this access, so it no longer works:", lacking)
	} else {
		listed := state.Lacks(own, ending.Now) // the report already lists these lines as ended access
		report.list("This access is newer than the restored state, and no longer works; a restore with --newest-access keeps it:",
			slices.DeleteFunc(lacking, func(line string) bool { return slices.Contains(listed, line) }))
	}
	switch {
	case ending.Machines:
		fmt.Fprintln(report, "Each other machine needs a new root token: run 'concord join' there with a new join token.")
	case o.Machine != nil && !o.Machine.Pod && !state.Retired(o.Machine.Secrets):
		fmt.Fprintf(report, "The backup has the members %s. A machine that joined after the backup has no valid root token: "+
			"stop its member, and run 'concord join' there with a new join token.\n", quote.OneLine(strings.Join(state.MemberNames(), ", ")))
	}
	report.listCredentials(state, known)
	if o.Machine != nil {
		return o.Machine.checkKeys(state, report)
	}
	return report.addRootToken(state, ended.Root)
}

// lackingAccess returns one line of text for each credential or permission that exists in a newer
// backup, but not in the backup being restored.
func lackingAccess(state *backup.State, later []laterState, now time.Time) (lines []string) {
	for _, l := range later {
		lines = append(lines, state.Lacks(l.access, now)...)
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// takeNewestAccess replaces the restored credentials and permissions by those in the newest backup.
func takeNewestAccess(state *backup.State, own backup.Access, later []laterState, report *accessReport) error {
	if len(later) == 0 {
		return kv.Errorf(kv.FailedPrecondition, "the newest state cannot be read; nothing was restored")
	}
	newest := later[0].access
	for _, l := range later[1:] {
		if l.first == nil {
			newest = l.access
			continue
		}
		// Take the credentials of the newer cluster l, but also keep those that l never had. They
		// were not revoked: l was just restored from a backup that predates them.
		var kept []string
		newest, kept = l.access.WithUnseen(newest, own, *l.first)
		report.list(fmt.Sprintf("This access is in no backup of the later cluster %v, and remains. End it again if you ended it there:",
			l.cluster), kept)
	}
	state.TakeAccess(newest)
	return nil
}

// continuation selects the backups that continue the history of the state being restored. They show
// which credentials were revoked since. It also returns the time up to which all revocations are
// known.
func (s *Selected) continuation(state *backup.State, own backup.Access, newest []laterState, notes io.Writer) (
	later []laterState, known time.Time,
) {
	known = s.time
	complete := true
	for _, l := range newest {
		isOlder := l.index < state.Status().Applied && l.time.Before(s.time)
		if !l.readable || isOlder {
			complete = complete && l.readable
			continue
		}
		// Use another cluster's backups only if that cluster was restored from this one, directly
		// or indirectly.
		if l.access.Restored {
			continues := func(earlier laterState) bool { return l.access.Continues(earlier.access) }
			if !l.access.Continues(own) && !slices.ContainsFunc(later, continues) {
				fmt.Fprintf(notes, "warning: the later cluster %v does not seem to continue this one, so its revocations do not count\n", l.cluster)
				continue
			}
			fmt.Fprintf(notes, "The later cluster %v continues this one, so its newest state counts for the access.\n", l.cluster)
		}
		later = append(later, l)
		if complete {
			known, complete = l.time, l.complete
		}
	}
	return later, known
}

// laterState holds the newest readable users, roles and tokens from a series of backups. A restore
// compares them with the state that it restores, to find credentials that were revoked in the
// meantime.
type laterState struct {
	cluster  kv.ClusterID
	readable bool // the other fields are set
	access   backup.Access
	index    kv.Index
	time     time.Time
	complete bool // the series has no newer state
	// first holds the credentials and permissions in the cluster's oldest full backup, or nil if
	// that is unreadable. It is set only with --newest-access, and only for clusters newer than the
	// one being restored.
	first *backup.Access
}

// readFirst returns the credentials and permissions in the oldest full backup, or nil if it cannot
// be read.
func readFirst(r series.Reader) *backup.Access {
	if len(r.Series.Fulls) == 0 {
		return nil
	}
	// Load the oldest full backup. An error is not fatal: at worst, some valid credentials are not
	// restored, and the user gets a list of those.
	b, err := r.Rebuild(context.Background(), r.Series.Fulls[0].To)
	if err != nil {
		return nil
	}
	defer b.Close()
	access, err := b.Access()
	if err != nil {
		return nil
	}
	return &access
}

func readNewest(r series.Reader, warnings io.Writer) laterState {
	l := laterState{cluster: r.Series.Cluster}
	b, err := r.NewestReadable(context.Background())
	if b != nil {
		defer b.Close()
		access, accessErr := b.Access()
		err = cmp.Or(err, accessErr)
		l.readable, l.complete = accessErr == nil, err == nil
		l.access, l.index, l.time = access, b.Status().Applied, b.Time
	}
	if err != nil {
		fmt.Fprintf(warnings, "warning: cannot read the newest changes of access: %v\n", err)
	}
	return l
}

// list adds the title and the indented lines to the text that is printed after a restore. If there
// are no lines, it adds nothing.
func (r *accessReport) list(title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(r, "%s\n  %s\n", title, strings.Join(lines, "\n  "))
	}
}

// listCredentials adds the restored credentials to the report, so that the operator can review
// them. Some may have been revoked after the last backup was made.
func (r *accessReport) listCredentials(state *backup.State, known time.Time) {
	since := "the backup"
	if !known.IsZero() {
		since = FormatTime(known)
	}
	r.list("These credentials were restored. Repeat any revocation that you made after "+since+":", state.Credentials().Lines())
}

func (r *accessReport) addRootToken(state *backup.State, needed bool) error {
	if !needed {
		return nil
	}
	r.rootToken = kv.NewSecretToken()
	id, err := kv.ParseSecretToken(r.rootToken)
	if err != nil {
		return err
	}
	return state.AddRootToken(id)
}

// finish prints the collected notes about the restored credentials. If the restore has created a
// root token, finish saves it in the restored data directory dir.
func (r *accessReport) finish(stderr io.Writer, dir string) error {
	fmt.Fprint(stderr, r.String())
	if r.rootToken == "" {
		return nil
	}
	path := filepath.Join(dir, rootTokenFile)
	if err := atomicfile.ReplaceSecret(path, []byte(r.rootToken+"\n")); err != nil {
		return usererr.WithHint(fmt.Errorf("save the new root token: %w", err), "Delete "+dir+", and repeat the restore.")
	}
	fmt.Fprintf(stderr, "A new root token is in %s. Move it to a safe place.\n", path)
	return nil
}

func (m *Machine) checkKeys(state *backup.State, notes io.Writer) error {
	if state.Retired(m.Authorities) {
		return usererr.WithHint(kv.Errorf(kv.FailedPrecondition,
			"the cluster has replaced the keys in %s, and a removed machine may have them; nothing was restored", m.KeysDir),
			"Put the current files secret, ca.pem and ca.key there, or empty the directory to create new keys.")
	}
	// During a planned replacement, the secret is retired while clients still need the authority.
	if state.Retired(m.Secrets) {
		fmt.Fprintln(notes, "warning: a replacement of the keys was incomplete; using the saved authority and a new secret. "+
			"Run 'concord join' on each other machine, and then 'concord cluster rotate-keys' again, with --now if a key was stolen.")
		return m.ReplaceSecret()
	}
	if len(m.Secrets) > 1 || len(m.Authorities) > 1 {
		fmt.Fprintln(notes, "warning: a replacement of the keys was incomplete, so old keys still work; run 'concord cluster rotate-keys' again")
	}
	// Warn whenever the restore reuses an existing cluster secret and CA key, because they may have
	// been rotated since. The backup cannot rule this out: it lacks later rotations, and those made
	// at an old feature level.
	if m.Secrets != nil {
		fmt.Fprintln(notes, "Using the saved keys. If a removed machine has them, run 'concord cluster rotate-keys --now'.")
	}
	return nil
}
