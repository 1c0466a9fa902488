package schedule

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// guardedStore wraps the backup storage. It refuses to write, delete or list files if the backup
// settings have changed, or if the backup directory seems to be the wrong one.
type guardedStore struct {
	destination.Store
	host   Host
	stored kv.StoredBackupSchedule
}

func (g *guardedStore) check(ctx context.Context) error {
	if now, _ := g.host.AppliedSchedule(); !sameVersion(&now, &g.stored) {
		// Refuse to write, because the backup settings have changed and the encryption keys may be
		// outdated.
		return errReplaced
	}
	if g.stored.Marker == "" {
		return nil
	}
	cluster, _ := g.host.Leads()
	name := markerDir(kv.ClusterID(cluster)) + g.stored.Marker
	file, err := g.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		// The file that identifies the backup directory is missing, so this may be the wrong
		// directory; see markerText.
		return &markerError{store: g.Store, name: name}
	}
	if err != nil {
		return err
	}
	return file.Close()
}

func (g *guardedStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if err := g.check(ctx); err != nil {
		return err
	}
	return g.Store.Put(ctx, name, write)
}

func (g *guardedStore) Delete(ctx context.Context, name string) error {
	if err := g.check(ctx); err != nil {
		return err
	}
	return g.Store.Delete(ctx, name)
}

// List, like Put and Delete, fails if the backup directory lacks the file that identifies it; see
// markerText. Without this check, an unmounted directory would look empty, and the leader would
// consider its backups lost.
func (g *guardedStore) List(ctx context.Context, dir, after string) ([]destination.Object, error) {
	if err := g.check(ctx); err != nil {
		return nil, err
	}
	return g.Store.List(ctx, dir, after)
}
