package schedule

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// guardedStore wraps a backup destination, and blocks unsafe writes and deletions. They are unsafe after the backup settings have
// changed, because the encryption keys may be outdated. They are also unsafe if the directory may be the wrong one, because its marker
// file is missing; see markerText.
type guardedStore struct {
	destination.Store
	host   Host
	stored kv.StoredBackupSchedule
}

func (g *guardedStore) check(ctx context.Context) error {
	if now, _ := g.host.AppliedSchedule(); !sameVersion(&now, &g.stored) {
		return errReplaced
	}
	if g.stored.Marker == "" {
		return nil
	}
	cluster, _ := g.host.Leads()
	name := markerDir(kv.ClusterID(cluster)) + g.stored.Marker
	file, err := g.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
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

// List fails if the marker file is missing, as Put and Delete do. Otherwise, the leader would see an unmounted directory as empty, and
// conclude that its backups are lost.
func (g *guardedStore) List(ctx context.Context, dir, after string) ([]destination.Object, error) {
	if err := g.check(ctx); err != nil {
		return nil, err
	}
	return g.Store.List(ctx, dir, after)
}
