package backupsource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/kv"
)

func (o *Options) open(location string) (destination.Store, error) {
	return destination.Open(location, destination.Options{
		Endpoint:        cmp.Or(o.s3.Endpoint, os.Getenv(envvar.BackupS3Endpoint), o.Settings.Endpoint),
		Region:          cmp.Or(o.s3.Region, os.Getenv(envvar.BackupS3Region), o.Settings.Region),
		CAFile:          cmp.Or(o.s3.CAFile, os.Getenv(envvar.BackupS3CA), o.Settings.CAFile),
		CredentialsFile: cmp.Or(o.s3.CredentialsFile, os.Getenv(envvar.BackupS3Credentials), o.Settings.CredentialsFile),
	})
}

// AnyBranch means that --cluster-id selects no particular branch of a cluster's backups, because it
// has no suffix .BRANCH. See [series.Branches].
const AnyBranch = -1

// parseCluster parses --cluster-id, which is CLUSTER or CLUSTER.BRANCH.
func (o *Options) parseCluster() (id kv.ClusterID, branch int, err error) {
	cluster, suffix, hasBranch := strings.Cut(cmp.Or(o.cluster, "0"), ".")
	n, err := strconv.ParseUint(cluster, 16, 64)
	b, branchErr := strconv.ParseUint(suffix, 10, 30)
	switch {
	case err != nil || hasBranch && branchErr != nil:
		return 0, 0, usererr.Usagef("invalid value %q for --cluster-id: must be an ID that 'concord backup ls' prints", o.cluster)
	case hasBranch:
		return kv.ClusterID(n), int(b), nil
	}
	return kv.ClusterID(n), AnyBranch, nil
}

// List returns the backups at a location, grouped by cluster.
//
// With --cluster-id=ID or --cluster-id=ID.BRANCH, it returns only that cluster's backups. The
// integer result is BRANCH, or [AnyBranch] if the user gave none.
func (o *Options) List(ctx context.Context, location string) (_ destination.Store, _ []series.Branches, branch int, err error) {
	store, err := o.open(location)
	if err != nil {
		return nil, nil, 0, usererr.Usagef("invalid destination: %w", err)
	}
	id, branch, err := o.parseCluster()
	if err != nil {
		return nil, nil, 0, err
	}
	all, err := series.ListAll(ctx, store)
	o.clusters = all
	switch {
	case err != nil:
		return nil, nil, 0, err
	case len(all) == 0:
		return nil, nil, 0, o.noBackups(ctx, location, store)
	case o.cluster == "":
		return store, all, branch, nil
	}
	for _, b := range all {
		if b[0].Cluster == id && (branch == AnyBranch || !b.Get(branch).Empty()) {
			return store, []series.Branches{b}, branch, nil
		}
	}
	return nil, nil, 0, kv.Errorf(kv.NotFound, "%v has no backups of cluster %s, but of %s", store, o.cluster, describeClusters(all))
}

// noBackups returns the error for a location in which no backups were found. If the location is a
// subdirectory of a backup destination, the error names that destination.
func (o *Options) noBackups(ctx context.Context, location string, store destination.Store) error {
	if err := o.checkCopy(ctx, store); err != nil {
		return err
	}
	const separators = "/" + string(os.PathSeparator)
	parent := store.String()
	for range 2 { // CLUSTER, and its directories full and log
		i := strings.LastIndexAny(parent, separators)
		id, err := strconv.ParseUint(parent[i+1:], 16, 64)
		parent = parent[:max(1, i)]
		if err != nil {
			continue
		}
		if above, err := o.open(parent); err == nil {
			if b, _ := series.List(ctx, above, kv.ClusterID(id)); !b.Latest().Empty() { // only for a better message
				return usererr.Usage(fmt.Errorf("%s is a directory inside the destination %v", location, above),
					fmt.Sprintf("Specify %v and --cluster-id %v.", above, kv.ClusterID(id)))
			}
		}
	}
	if destination.IsURL(location) {
		return usererr.WithHint(kv.Errorf(kv.NotFound, "%v contains no scheduled backups", store),
			"Specify the destination of the schedule, or the value of --backup-to.")
	}
	return usererr.Usage(fmt.Errorf("%s is a directory without scheduled backups", location),
		"Specify the destination of the schedule, the value of --backup-to, or a file that 'concord backup create' wrote.")
}

// Label returns the value of --cluster-id that selects the backup series s. This is the cluster ID,
// followed by a branch number if the cluster has several series. b lists all series of the cluster.
func Label(b series.Branches, s *series.Series) string {
	if len(b) > 1 {
		return s.ID()
	}
	return s.Cluster.String()
}

func describeClusters(all []series.Branches) string {
	var texts []string
	for _, b := range all {
		for _, s := range b {
			texts = append(texts, fmt.Sprintf("%s (until %s)", Label(b, s), FormatTime(s.Newest().To)))
		}
	}
	return strings.Join(texts, ", ")
}

// OpenSeries opens the sequence of backups from which the given time can be restored. It prints the
// age of the newest backup file. The caller must call End on the returned progress display.
func (o *Options) OpenSeries(
	ctx context.Context, std Streams, task, location string, at time.Time,
) (*series.Reader, Progress, error) {
	const choose = "Select one with --cluster-id. 'concord backup ls' shows their periods."
	keys, err := o.readKeys(std, location)
	if err != nil {
		return nil, nil, err
	}
	o.keys = keys
	store, all, branch, err := o.List(ctx, location)
	if err != nil {
		return nil, nil, err
	}
	if len(all) > 1 {
		return nil, nil, usererr.Usage(fmt.Errorf("%v contains the backups of %d clusters: %s", store, len(all), describeClusters(all)), choose)
	}
	o.branches = all[0]
	s := all[0].Get(branch)
	if branch == AnyBranch {
		s, err = all[0].At(at)
	}
	switch {
	case errors.Is(err, series.ErrConcurrent):
		return nil, nil, usererr.Usage(err, choose)
	case err != nil:
		return nil, nil, Explain(err)
	}
	newest := s.Newest().To
	fmt.Fprintf(std.Err, "reading the backups of cluster %s in %v; the newest object is %s old (%s)\n",
		Label(all[0], s), store, kv.FormatDuration(max(0, time.Since(newest)).Round(time.Second)), FormatTime(newest))
	WarnAboutBranch(std.Err, all[0], s)
	if at.Sub(newest) > time.Second { // FormatTime rounds up
		fmt.Fprintf(std.Err, "warning: the backups end at %s, %s before --at; any changes after that time are missing\n",
			FormatTime(newest), kv.FormatDuration(at.Sub(newest).Round(time.Second)))
	}
	count := std.startProgress(task, 0)
	return &series.Reader{Store: store, Series: s, Keys: keys, Progress: count}, count, nil
}

// WarnAboutBranch warns if another branch follows s; see [series.Branches]. It names only the next
// one, because a later branch can continue s, after a copy of the cluster has stopped.
func WarnAboutBranch(stderr io.Writer, b series.Branches, s *series.Series) {
	next := slices.IndexFunc(b, func(other *series.Series) bool { return other.Branch > s.Branch })
	if next >= 0 {
		fmt.Fprintf(stderr, "warning: %s does not continue %s, and may lack its last changes before %s\n",
			b[next].ID(), s.ID(), FormatTime(s.Newest().To))
	}
}
