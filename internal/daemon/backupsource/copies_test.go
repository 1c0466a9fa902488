package backupsource

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/kv"
)

func TestIntactCopyIsNotCalledDamaged(t *testing.T) {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	var plain, zipped, tarred bytes.Buffer
	err = errors.Join(node.Ready(t.Context()), node.Backup(t.Context(), &plain))
	meta, verifyErr := backup.Verify(bytes.NewReader(plain.Bytes()))
	files, z, compressed := fstest.MapFS{"b": {Data: plain.Bytes()}}, zip.NewWriter(&zipped), gzip.NewWriter(&tarred)
	w := tar.NewWriter(compressed)
	if err := errors.Join(err, verifyErr, z.AddFS(files), z.Close(), w.AddFS(files), w.Close(), compressed.Close()); err != nil {
		t.Fatal(err)
	}
	object := series.Object{Cluster: kv.ClusterID(meta.Cluster), Full: true, Last: meta.Index, Keys: 1, To: time.Now()}
	id, name, _ := strings.Cut(object.Name(), "/")
	for _, c := range []struct {
		file, location string
		content        *bytes.Buffer
		want           string
	}{
		{"b.zip", "b.zip", &zipped, "Unpack it first"},
		{"b.tar.gz", "b.tar.gz", &tarred, "Unpack it first"},
		{"copy/" + name, "copy", &plain, "Rename it to " + id},
		{"copy/" + name, ".", &plain, "Rename it to " + id},
		{"c/" + name, "c", &plain, "Rename it to " + id},
		{"c/" + name, ".", &plain, "must be named " + id},
		{strings.TrimSuffix(object.Name(), ".age"), ".", &plain, "Add .age again"},
		{object.Name(), ".", &plain, "restored the state"},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{c.file: {Data: c.content.Bytes()}}); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		_, err := new(Options).Restore(t.Context(), Streams{Err: &out}, filepath.Join(dir, c.location), t.TempDir(), kv.Member{Name: "n1"})
		clierr.Report(&out, err)
		if !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), "damaged") {
			t.Errorf("%s as %s: got %q, want %q", c.file, c.location, &out, c.want)
		}
	}
}
