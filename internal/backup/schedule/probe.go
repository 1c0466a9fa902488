package schedule

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// markerText is the content of a marker file, whose random name identifies a backup directory.
// Members that see the same file know that they share the directory. Equal paths on different hosts
// would not prove this.
const markerText = "The members of a Concord cluster recognize this storage by the name of this file. Do not delete it.\n"

// maxMarkers limits how many marker files a member reports after it has tested the backup storage.
// Members compare these files to see whether they share the storage. Each member creates at most
// one.
const maxMarkers = 32

// probeGrace is how long a member that stops waits for a test of the backup destination to finish
// its writes.
const probeGrace = 500 * time.Millisecond

func markerDir(cluster kv.ClusterID) string { return cluster.String() + "/storage/" }

// probe is one test of a destination.
type probe struct {
	store   destination.Store
	cluster kv.ClusterID
	// object is the name of the temporary object that this probe writes to test the backup
	// destination. Probes that can run at the same time use different names.
	object string
	// marker is the name of a file that must exist in the backup destination, or "" for none. The
	// file shows that the members share the same storage; see markerText.
	marker string
	// onlyMarkers makes the probe skip its test write, and check only the marker files that
	// identify the backup destination; see markerText.
	onlyMarkers bool
	// mayDelete is false if the backup schedule never deletes backups. The test of the backup
	// destination then accepts credentials that cannot delete objects.
	mayDelete bool
	// If renew is true, the test of the backup destination rewrites the marker file that identifies
	// this destination; see markerText. Otherwise, an external cleanup job could delete the file
	// because of its age.
	renew bool
}

func (r *Runner) probe(cfg *Config, marker, purpose string) probe {
	cluster, term := r.Host.Leads()
	return probe{
		store: cfg.Store, cluster: kv.ClusterID(cluster), object: fmt.Sprintf("%v/test/%v-%s", kv.ClusterID(cluster), r.Host.MemberID(), purpose),
		marker: marker, mayDelete: cfg.Retention != nil, renew: marker != "" && term != 0,
	}
}

// run tests the backup destination. It returns the sorted names of the marker files found there, by
// which members recognize the destination.
func (p probe) run(ctx context.Context) ([]string, error) {
	type result struct {
		markers []string
		err     error
	}
	done := make(chan result, 1)
	// Test the backup destination in a goroutine, because a hung file server can block a call
	// forever.
	go func() {
		if !destination.IsURL(p.store.String()) && destination.IsPrivate(p.store.String()) {
			done <- result{err: fmt.Errorf("%v is in a private temporary directory, which systemd deletes when the service stops", p.store)}
			return
		}
		markers, err := p.markers(ctx)
		if err == nil && !p.onlyMarkers {
			err = p.roundTrip(ctx)
		}
		done <- result{markers: markers, err: explain(err)}
	}()
	select {
	case r := <-done:
		return r.markers, r.err
	case <-ctx.Done():
	}
	if errors.Is(ctx.Err(), context.Canceled) { // a member that stops must not leave a write behind
		select {
		case <-done:
		case <-time.After(probeGrace):
		}
	}
	return nil, fmt.Errorf("%v does not respond", p.store)
}

func explain(err error) error {
	switch {
	case posix.IsError(err, syscall.EROFS):
		return fmt.Errorf("%w; a systemd service needs the directory in ReadWritePaths", err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w; all members need write access, with the same user ID or with a common group", err)
	}
	return err
}

func (p probe) markers(ctx context.Context) ([]string, error) {
	names, err := p.listMarkers(ctx)
	switch {
	case err != nil:
		return nil, err
	case p.marker != "" && !slices.Contains(names, p.marker):
		return nil, &markerError{store: p.store, name: markerDir(p.cluster) + p.marker}
	case p.renew && !p.onlyMarkers:
		return names, p.putMarker(ctx, p.marker)
	case len(names) > 0:
		return names, nil
	}
	if err := p.putMarker(ctx, strings.ToLower(rand.Text())); err != nil {
		return nil, err
	}
	// List again, because another member may have created a marker file at the same time.
	names, err = p.listMarkers(ctx)
	if err == nil && len(names) == 0 {
		err = fmt.Errorf("%v does not list an object that was just written", p.store)
	}
	return names, err
}

func (p probe) listMarkers(ctx context.Context) (names []string, err error) {
	objects, err := p.store.List(ctx, markerDir(p.cluster), "")
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", p.store, err)
	}
	for _, o := range objects {
		if name := path.Base(o.Name); !strings.Contains(name, ".") { // not a partial file, or one of a file manager
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names[:min(len(names), maxMarkers)], nil
}

func (p probe) putMarker(ctx context.Context, name string) error {
	return p.put(ctx, markerDir(p.cluster)+name, markerText)
}

func (p probe) put(ctx context.Context, name, text string) error {
	err := p.store.Put(ctx, name, func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
	if err != nil {
		return fmt.Errorf("write to %v: %w", p.store, err)
	}
	return nil
}

// roundTrip writes, reads and deletes an object.
func (p probe) roundTrip(ctx context.Context) error {
	name, text := p.object, rand.Text()
	if !p.mayDelete { // a locked bucket also forbids overwriting
		name += "-" + text
	}
	if err := p.put(ctx, name, text); err != nil {
		return err
	}
	err := get(ctx, p.store, name, func(stored io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(stored, int64(len(text))+1))
		if err == nil && string(data) != text {
			err = errors.New("the data differs from the written data")
		}
		return err
	})
	deleteErr := p.store.Delete(ctx, name)
	if err == nil && deleteErr != nil && p.mayDelete {
		err = fmt.Errorf("delete a test object in %v: %w", p.store, deleteErr)
	}
	return err
}

// markerError means that a directory is not the cluster's backup storage. The cluster recognizes
// its storage by a marker file, and this directory lacks that file.
type markerError struct {
	store destination.Store
	name  string
}

func (e *markerError) Error() string {
	return fmt.Sprintf("%v lacks the marker file %s, so it is not mounted, is not shared by all members, or was emptied", e.store, e.name)
}
