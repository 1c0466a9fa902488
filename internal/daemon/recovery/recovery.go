// Package recovery forms a new cluster from the data directory of one member. It first checks that
// the old cluster has no leader.
package recovery

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// Options configures [Run].
type Options struct {
	Confirmed    bool // change the directory; otherwise only inspect it
	Force        bool // recover although the old cluster may have a leader
	KeepRevision bool // do not raise the revision of an undamaged directory
	// Secret or SecretFile gives the cluster secret, with which Run asks the other members for
	// their leader. Both are optional.
	Secret, SecretFile string
	// Settings are those of the member, or nil; see [CompareBackups].
	Settings *daemon.Settings
}

// Result describes a data directory before or after its recovery.
type Result struct {
	backup.Salvaged
	Backups Backups
	Done    bool               // false if the directory was only inspected
	states  []member.PeerState // the state of each member in Salvaged.Others before the recovery
}

// InState returns the sorted names of those members in r.Others that are in the given state. A
// member without a name is listed by its ID.
func (r *Result) InState(state member.PeerState) []string {
	names := []string{}
	for i, s := range r.states {
		if s == state {
			names = append(names, cmp.Or(r.Others[i].Name, r.Others[i].ID.String()))
		}
	}
	slices.Sort(names)
	return names
}

// checkOldCluster returns an error if the old cluster may still accept writes.
func (r *Result) checkOldCluster() error {
	if names := r.InState(member.PeerWithLeader); len(names) > 0 {
		return usererr.WithHint(
			kv.Errorf(kv.FailedPrecondition, "the cluster still has a leader, according to %s; nothing was changed", strings.Join(names, ", ")),
			"No recovery is necessary: start this member as before, or with --rejoin if its data is damaged "+
				"or if another member was already recovered. "+
				"To replace the cluster, stop its members first. With --force, the recovered member rejects writes while it reaches that cluster.")
	}
	if names := r.InState(member.PeerUnknown); len(names) > 0 {
		return usererr.WithHint(
			kv.Errorf(kv.FailedPrecondition, "cannot ask %s, which may have a leader; nothing was changed",
				strings.Join(names, ", ")),
			"If a process runs at the peer address, stop it, or add --secret-file so that the command can ask it. "+
				"If the address is a host name, check that the name servers answer. --force skips this check.")
	}
	return nil
}

// Run inspects the data directory of a stopped member. With opts.Confirmed, it also makes this
// member a cluster of its own.
func Run(ctx context.Context, dir string, opts Options) (r Result, err error) {
	if r.Salvaged, err = backup.Inspect(dir); err != nil {
		return r, err
	}
	r.Backups = CompareBackups(ctx, dir, &r.Salvaged, opts.Settings)
	cluster := member.ClusterConfig{Name: r.Member.ClusterName, SecretFile: opts.SecretFile, Secret: opts.Secret}
	s, _ := settingsOf(dir, opts.Settings) // invalid settings must not prevent a recovery
	cfg := member.Config{Cluster: cluster, ElectionTimeout: s.Timing.ElectionTimeout}
	if r.states, err = probeMembers(ctx, cfg, r.Status.Cluster, r.Others); err != nil || !opts.Confirmed {
		return r, err
	}
	if err := ctx.Err(); err != nil {
		return r, err
	}
	if err := r.checkOldCluster(); err != nil && !opts.Force {
		return r, err
	}
	r.Done = true
	if len(r.Damage) > 0 {
		r.Salvaged, err = backup.Salvage(dir)
		return r, err
	}
	now := time.Now()
	if opts.KeepRevision {
		now = time.Time{}
	}
	recovered, err := backup.Recover(dir, now)
	r.Status = recovered.Status
	return r, err
}
