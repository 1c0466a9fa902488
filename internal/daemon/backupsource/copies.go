package backupsource

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// headSize is the number of bytes at the start of a file that are needed to detect its format. It
// is the size of a tar header.
const headSize = 512

// packedFormat recognizes an archive by the first bytes of its file. It returns the format, such as
// "zip" or "tar", or "" if none matches.
func packedFormat(head []byte) string {
	for _, format := range []struct {
		name, magic string
		offset      int
	}{{"zip", "PK\x03\x04", 0}, {"7z", "7z\xbc\xaf", 0}, {"xz", "\xfd7zXZ", 0}, {"bzip2", "BZh", 0}, {"tar", "ustar", 257}} {
		if bytes.HasPrefix(head[min(format.offset, len(head)):], []byte(format.magic)) {
			return format.name
		}
	}
	return ""
}

// checkCopy detects a copy of a backup destination in which files or directories were renamed. Its
// error explains how to repair the names.
func (o *Options) checkCopy(ctx context.Context, store destination.Store) error {
	objects, _ := store.List(ctx, "", "") // only for a better message
	for _, object := range objects {
		switch dir, name := path.Split(object.Name); {
		case path.Base(dir) != "full":
		case series.IsFullName(name + ".age"):
			return usererr.Usage(fmt.Errorf("%v contains decrypted backups, whose names lack the suffix .age", store),
				"Add .age again to each name that ends with .zst; the content can stay decrypted. Or use the encrypted backups.")
		case series.IsFullName(name):
			return o.checkClusterDir(ctx, store, object.Name)
		}
	}
	return nil
}

// checkClusterDir checks that a full backup is stored in ID/full/, where ID is the ID of the
// backup's cluster.
func (o *Options) checkClusterDir(ctx context.Context, store destination.Store, object string) error {
	file := filepath.ToSlash(store.String()) + "/" + object
	dir := file[:strings.LastIndex(file, "/full/")]
	id, err := o.readClusterID(ctx, store, object)
	want := id.String()
	if err != nil {
		want = "the cluster ID that 'concord backup verify' prints for a file in its directory full"
	}
	if named, notID := strconv.ParseUint(path.Base(dir), 16, 64); notID == nil && (err != nil || kv.ClusterID(named) == id) {
		return nil
	}
	return usererr.Usage(fmt.Errorf("%s contains backups, but is not named after their cluster", dir),
		"Rename it to "+want+", and specify the directory above it.")
}

func (o *Options) readClusterID(ctx context.Context, store destination.Store, object string) (kv.ClusterID, error) {
	body, err := store.Get(ctx, object)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	content, err := archive.Open(body, o.keys)
	if err != nil {
		return 0, err
	}
	meta, err := backup.Verify(content)
	return kv.ClusterID(meta.Cluster), err
}
