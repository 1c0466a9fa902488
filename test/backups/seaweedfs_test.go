//go:build netns

package backups

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/fakes3"
)

var weed = flag.String("weed", "weed", "program of SeaweedFS")

// TestSeaweedFS uses a real server, which checks signatures. The namespace has its default ports
// free.
func TestSeaweedFS(t *testing.T) {
	const addr = "127.0.0.1:8333"
	dir := t.TempDir()
	users := filepath.Join(dir, "s3.json")
	must(t, os.WriteFile(users, fmt.Appendf(nil,
		`{"identities": [{"name": "test", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin", "Read", "Write", "List"]}]}`,
		fakes3.AccessKey, fakes3.SecretKey), 0o600))
	server := cluster.StartFor(t, exec.Command(*weed, "server", "-ip=127.0.0.1", "-dir="+dir, "-master.volumeSizeLimitMB=128",
		"-master.telemetry=false", "-volume.max=30", "-s3", "-s3.config="+users))
	defer server.Kill()
	admin, err := minio.New(addr, &minio.Options{Creds: credentials.NewStaticV4(fakes3.AccessKey, fakes3.SecretKey, "")})
	must(t, err)
	cluster.Until(t, "create the bucket", func(ctx context.Context) error {
		return admin.MakeBucket(ctx, fakes3.Bucket, minio.MakeBucketOptions{})
	})
	useS3(t, "http://"+addr)

	t.Run("wrong key", func(t *testing.T) {
		t.Setenv("AWS_SECRET_ACCESS_KEY", "another key")
		if out, err := cluster.Run(*program, "backup", "ls", bucketURL); err == nil || !strings.Contains(out, "SignatureDoesNotMatch") {
			t.Errorf("got %q, want an error about the signature", out)
		}
	})
	t.Run("retention", func(t *testing.T) {
		c := newMembers(t, t.TempDir(), 1, "--backup-to", bucketURL+"2", "--backup-interval=2s", "--backup-keep-all=0").start()
		seen := map[string]bool{}
		cluster.Until(t, "each backup replaces the previous one", func(ctx context.Context) error {
			time.Sleep(200 * time.Millisecond)
			var names []string
			for o := range admin.ListObjectsIter(ctx, fakes3.Bucket, minio.ListObjectsOptions{Prefix: "prod2/", Recursive: true}) {
				names = append(names, o.Key)
			}
			if len(names) == 3 && strings.Contains(names[2], "/storage/") { // a backup, its checksum and the marker of the storage
				seen[names[0]] = true
			}
			if len(seen) < 3 {
				return fmt.Errorf("the objects are %q", names)
			}
			return nil
		})
		must(t, c.cluster.Members[0].Terminate())
		run(t, "backup", "verify", bucketURL+"2")
	})
	t.Run("disaster", func(t *testing.T) {
		testDisaster(t, func() { must(t, server.Pause()) }, func() { must(t, server.Resume()) })
	})
}
