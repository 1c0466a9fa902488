package backupsource

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// AddRestoreFlags adds the flags of [Options.Restore], including those of AddStateFlags.
func (o *Options) AddRestoreFlags(flags *pflag.FlagSet) {
	o.AddStateFlags(flags)
	flags.BoolVar(&o.keepAccess, "keep-access", false, "with --at, also restore the tokens, passwords and permissions that were ended later")
	flags.BoolVar(&o.newestAccess, "newest-access", false,
		"with --at, take the tokens, users, roles, issuers and rules from the newest state, and only the data from that time")
	flags.Int64Var(&o.bump, "bump-revision", 0,
		"number that is added to the revision of the backup (default: the revision becomes the Unix time in microseconds)")
}

// Selection returns, in command-line syntax, those flags that the user has set and that affect the
// restored data.
func (o *Options) Selection() string {
	var words []string
	for _, name := range []string{"cluster-id", "at", "bump-revision"} {
		if o.changed(name) {
			words = append(words, "--"+name, quote.Shell(o.flags.Lookup(name).Value.String()))
		}
	}
	if o.keepAccess {
		words = append(words, "--keep-access")
	}
	if o.newestAccess {
		words = append(words, "--newest-access")
	}
	return strings.Join(words, " ")
}

// Restore creates the data directory dir of a cluster whose only member is self.
func (o *Options) Restore(
	ctx context.Context, std Streams, location, dir string, self kv.Member,
) (restored backup.Restored, err error) {
	if o.bump < 0 || o.bump > 1<<40 {
		return restored, usererr.Usagef("invalid value %d for --bump-revision: must be 0 to %d", o.bump, int64(1)<<40)
	}
	if o.newestAccess && o.keepAccess {
		return restored, usererr.Usagef("--newest-access cannot be combined with --keep-access")
	}
	if o.newestAccess && !IsDestination(location) {
		return restored, usererr.Usagef("--newest-access needs the destination of scheduled backups, but %s is none", location)
	}
	plan := backup.Plan{Members: []kv.Member{self}, Bump: kv.Revision(o.bump)}
	if !o.changed("bump-revision") {
		plan.Now = time.Now()
	}
	s, err := o.Select(ctx, std, "restore", location)
	if err != nil {
		return restored, err
	}
	defer s.Close()
	var report accessReport
	var loadErr error // it already names the backup
	restored, err = backup.RestoreState(dir, func() (state *backup.State, _ error) {
		state, loadErr = o.loadWithoutEndedAccess(s, &report)
		return state, loadErr
	}, plan)
	if err != nil {
		return restored, cmp.Or(loadErr, err)
	}
	if s.Summary != "" {
		fmt.Fprintln(std.Err, "restored", s.Summary)
	}
	return restored, report.finish(std.Err, dir)
}

// Selected is the cluster state that the user has selected in a backup file or destination. Its
// data is not read until Load is called.
type Selected struct {
	// Load reads the state into memory. The caller must close the result.
	Load  func() (*backup.State, error)
	Close func() error
	// Summary is a text with the time and revision of the selected state. It is set by a call of
	// Load, and stays empty if the source is a single backup file.
	Summary string

	hasKey     bool      // a single backup is read with a key
	recipients uint32    // the fingerprint of the encryption keys of the newest object in a destination
	time       time.Time // of the state after Load; zero for a single backup
	// These fields read backups whose Raft log has diverged from the one being restored; see
	// [series.Branches].
	//   - earlier: backups from before the cluster was restarted from old data
	//   - copies: backups of clones that ran at the same time as the cluster
	earlier, copies []series.Reader
	// The field "later" gives access to the backups of the same cluster that are newer than the
	// state being restored.
	later []series.Reader
	// The field "following" reads the backups of clusters that started after the selected cluster
	// had ended, such as a cluster restored from its backup. The newest cluster comes last.
	following []series.Reader
}

// Select opens a backup location (a file, bucket or directory), and finds the state that the user
// has requested with flags such as --at. The argument task is the verb to use in progress and error
// messages, such as "restore".
func (o *Options) Select(ctx context.Context, std Streams, task, location string) (*Selected, error) {
	if !IsDestination(location) {
		f, err := o.OpenBackup(std, task, location)
		if err != nil {
			return nil, err
		}
		return &Selected{Load: f.load, Close: f.Close, hasKey: len(f.keys) > 0}, nil
	}
	at, err := o.Moment()
	if err != nil {
		return nil, err
	}
	r, count, err := o.OpenSeries(ctx, std, task, location, at)
	if err != nil {
		return nil, err
	}
	s := &Selected{Close: func() error { return nil }}
	s.recipients = o.branches.Latest().Newest().Keys
	o.selectOthers(s, r, at)
	s.Load = func() (*backup.State, error) {
		b, err := r.Rebuild(ctx, at)
		count.End()
		if err != nil {
			return nil, Explain(err)
		}
		for _, skipped := range b.Skipped {
			fmt.Fprintf(std.Err, "warning: %v; using an older full backup and the log entries after it\n", skipped)
		}
		WarnAboutTimes(std.Err, b)
		s.time = b.Time
		s.Summary = fmt.Sprintf("the state of %s, which had revision %d", FormatTime(b.Time), b.Status().Revision)
		return b.State, nil
	}
	return s, nil
}

// selectOthers adds to s the backups other than the one being restored. They can show which
// credentials and permissions have changed since that backup.
func (o *Options) selectOthers(s *Selected, r *series.Reader, at time.Time) {
	readerOf := func(branch *series.Series) series.Reader {
		return series.Reader{Store: r.Store, Series: branch, Keys: r.Keys, Progress: r.Progress}
	}
	sequence, copies := o.branches.Since(r.Series)
	for _, branch := range o.branches {
		switch {
		case branch.Branch < r.Series.Branch:
			s.earlier = append(s.earlier, readerOf(branch))
		case slices.Contains(copies, branch): // a copy still has the credentials that the original cluster has revoked
			s.copies = append(s.copies, readerOf(branch))
		case branch != r.Series || !at.IsZero():
			s.later = append(s.later, readerOf(branch))
		}
	}
	for _, cluster := range o.clusters {
		branches, _ := cluster.Since(cluster[0])
		if cluster[0].Cluster != r.Series.Cluster && branches.Follows(sequence) {
			s.following = append(s.following, readerOf(branches.Latest()))
		}
	}
}

func (f *File) load() (s *backup.State, err error) {
	err = f.Read(func(content io.Reader) error {
		s, err = backup.Load(content)
		return err
	})
	return s, err
}
