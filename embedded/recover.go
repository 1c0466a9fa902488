package embedded

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/recovery"
	"github.com/concord-kv/concord/kv"
)

// Recovery describes what [Recover] keeps.
type Recovery struct {
	// Dir is the data directory of the member.
	Dir string
	// Status contains the key count and the revision of the recovered data.
	Status kv.Status
	// LastIndex is the index of the last Raft log entry that the recovery keeps.
	LastIndex kv.Index
	// LastTerm is the term of that entry. Of several surviving members, recover the one with the
	// highest LastTerm, and then with the highest LastIndex. The revision does not decide.
	LastTerm kv.Term
	// LastWrite is the time of that entry. It is zero below feature level 2.
	LastWrite time.Time
	// NewerBackups is the destination of the scheduled backups if they have changes that this
	// member lacks, and otherwise "". [Restore] keeps these changes.
	NewerBackups string
	// BackupsError is the reason why the scheduled backups could not be compared, or nil.
	BackupsError error
	// Left is true if this member had left its cluster before the recovery. In that case, the data
	// directory of another member has newer data.
	Left bool
	// Removed lists the other members of the old cluster.
	Removed []kv.Member
	// Credentials lists the tokens, users and login rules that are valid after the recovery. The
	// recovery may have lost recent revocations, so check this list and revoke such credentials
	// again.
	Credentials []string
	// Damage lists the damage in the directory. The data in the damaged part is lost.
	Damage []error
	// DamagedDir is the directory to which Recover has moved the damaged data, or "".
	DamagedDir string
}

// Recover turns a stopped member into a cluster of one, as 'concord cluster recover --yes' does.
// Use it when the data of a majority is lost for good. Pass the options of [Run], which determine
// the data directory. Afterwards, run this copy, and then run the others with empty directories.
//
// Acknowledged writes that only the other members had are lost, so call Recover only at the request
// of an operator. It refuses if it finds a member that may still have a leader. It cannot tell a
// lost member from an unreachable one.
func Recover(ctx context.Context, opts ...Option) (Recovery, error) {
	return runRecovery(ctx, recovery.Options{Confirmed: true}, opts)
}

// PreviewRecovery returns what [Recover] would keep, and changes no data.
func PreviewRecovery(ctx context.Context, opts ...Option) (Recovery, error) {
	return runRecovery(ctx, recovery.Options{}, opts)
}

func runRecovery(ctx context.Context, how recovery.Options, opts []Option) (Recovery, error) {
	s, err := daemon.ForProgram(newConfig(opts).values)
	if err != nil {
		return Recovery{}, explain(err)
	}
	_, dir, err := s.Locate()
	if err != nil {
		return Recovery{}, explain(err)
	}
	how.Secret = s.Cluster.Secret
	how.Settings = &s
	r, err := recovery.Run(ctx, dir, how)
	if err != nil {
		return Recovery{}, err
	}
	result := Recovery{
		Dir: dir, Status: r.Status, LastIndex: kv.Index(r.Last), Removed: r.Others, Credentials: r.Lines(),
		Damage: r.Damage, DamagedDir: r.RenamedTo, Left: r.Member.Left,
		LastTerm: kv.Term(r.Term), LastWrite: r.LastWrite, BackupsError: r.Backups.Err,
	}
	if r.Backups.Newer {
		result.NewerBackups = r.Backups.Destination
	}
	return result, nil
}
