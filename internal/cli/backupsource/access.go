package backupsource

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/kv"
)

// Machine describes the machine of 'concord init --start', which adds its own root token after the restore.
type Machine struct {
	// Keys contains the fingerprints of the keys that the machine has found in KeysDir. It is nil for new keys.
	Keys    [][sha256.Size]byte
	KeysDir string
	// Token is the root token that the machine has received with these keys, or "". Only a state that contains it shows that the
	// tokens of the other machines belong to these keys too.
	Token string
	// Pod is true if the member has no token of a machine, and adds the root token of its secret.
	Pod bool
}

// rootTokenFile is the file in the data directory that receives a new root token.
const rootTokenFile = "root.token"

// accessReport tells the operator which access a restore has brought back.
type accessReport struct {
	strings.Builder
	rootToken string // empty if the operator needs no new one
}

// loadWithoutEndedAccess returns the selected state, after its hash was verified.
func (o *Options) loadWithoutEndedAccess(s *Selected, report *accessReport) (_ *backup.State, err error) {
	ending := backup.Ending{KeepCredentials: o.keepAccess, Encrypted: s.hasKey || s.recipients != 0, Recipients: s.recipients}
	for _, r := range s.earlier { // its last state lacks the credentials that were created after the fork
		fmt.Fprintf(report, "warning: the cluster continued with an old copy of its data, which can lack the last revocations before %s\n",
			FormatTime(r.Series.Newest().To))
		if l, err := readNewest(r, report); err == nil {
			ending.Later = append(ending.Later, l.access.OnlyKeys())
		}
	}
	var newest []laterState // read first, so that only one state is in memory
	for _, r := range s.later {
		if l, err := readNewest(r, report); err == nil {
			newest = append(newest, l)
		}
	}
	state, err := s.Load()
	if err != nil {
		return nil, err
	}
	ending.Now, ending.Machines = time.Now(), o.Machine != nil && !o.Machine.Pod && !state.HasToken(o.Machine.Token)
	known, complete := s.time, len(newest) == len(s.later) && !o.keepAccess
	for _, l := range newest {
		if l.index < state.Status().Applied && l.time.Before(s.time) {
			continue
		}
		if ending.Later = append(ending.Later, l.access); complete {
			known, complete = l.time, l.complete
		}
	}
	ended, err := state.EndAccess(ending)
	if err != nil { // a quota or an alarm must not prevent a restore
		fmt.Fprintf(report, "warning: remove revoked tokens from --root-token-file, because their revocation was not recorded: %v\n", err)
	}
	if len(ended.Changes) > 0 {
		fmt.Fprintf(report, "This access has ended, and was not restored:\n  %s\n", strings.Join(ended.Changes, "\n  "))
	}
	if ending.Machines {
		fmt.Fprintln(report, "Each other machine needs a new root token: run 'concord join' there with a new join token.")
	}
	report.listCredentials(state, known)
	if o.Machine != nil {
		err = o.Machine.checkKeys(state, report)
	} else {
		err = report.addRootToken(state, ended.Root)
	}
	if err != nil {
		state.Close()
		return nil, err
	}
	return state, nil
}

// laterState is the newest readable state of a branch.
type laterState struct {
	access   backup.Access
	index    kv.Index
	time     time.Time
	complete bool // the branch has no newer state
}

func readNewest(r series.Reader, warnings io.Writer) (l laterState, _ error) {
	b, err := r.NewestReadable(context.Background())
	if l.complete = err == nil; !l.complete {
		fmt.Fprintf(warnings, "warning: cannot read the newest changes of access: %v\n", err)
	}
	if b == nil {
		return l, err
	}
	defer b.Close()
	l.index, l.time = b.Status().Applied, b.Time
	l.access, err = b.Access()
	return l, err
}

// listCredentials lists all credentials, because no source knows the last seconds of its cluster, or a restored successor.
func (r *accessReport) listCredentials(state *backup.State, known time.Time) {
	lines := state.Credentials().Lines()
	if len(lines) == 0 {
		return
	}
	since := "the backup"
	if !known.IsZero() {
		since = FormatTime(known)
	}
	fmt.Fprintf(r, "These credentials were restored. Repeat any revocation that you made after %s:\n", since)
	fmt.Fprintf(r, "  %s\n", strings.Join(lines, "\n  "))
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

// finish prints the report, and saves a new root token in the restored directory.
func (r *accessReport) finish(stderr io.Writer, dir string) error {
	fmt.Fprint(stderr, r.String())
	if r.rootToken == "" {
		return nil
	}
	path := filepath.Join(dir, rootTokenFile)
	if err := atomicfile.ReplaceSecret(path, []byte(r.rootToken+"\n")); err != nil {
		return clierr.WithHint(fmt.Errorf("save the new root token: %w", err), "Delete "+dir+", and repeat the restore.")
	}
	fmt.Fprintf(stderr, "A new root token is in %s. Move it to a safe place.\n", path)
	return nil
}

func (m *Machine) checkKeys(state *backup.State, notes io.Writer) error {
	if state.Retired(m.Keys) {
		return clierr.WithHint(kv.Errorf(kv.FailedPrecondition,
			"the cluster has replaced the keys in %s, and a removed machine may have them; nothing was restored", m.KeysDir),
			"Put the current files secret, ca.pem and ca.key there, or empty the directory to create new keys.")
	}
	if len(m.Keys) > 2 { // more than one secret and one authority
		fmt.Fprintln(notes, "warning: a replacement of the keys was incomplete, so old keys still work; run 'concord cluster rotate-keys' again")
	}
	if m.Keys != nil { // the backup can be older than their replacement, or have a feature level that does not record it
		fmt.Fprintln(notes, "Using the saved keys. If a removed machine has them, run 'concord cluster rotate-keys --now'.")
	}
	return nil
}
