//go:build netns

package backups

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/fakes3"
)

var program = flag.String("binary", "", "concord program to test (default: build it from the source)")

func TestMain(m *testing.M) {
	flag.Parse()
	if cluster.Isolated() {
		os.Exit(m.Run())
	}
	w := cluster.Workspace{Program: *program}
	err := w.Prepare(context.Background())
	if err == nil {
		err = errors.Join(cluster.RunIsolated(append(os.Args[1:], "-binary", w.Program)...), w.Remove())
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const bucketURL = "s3://" + fakes3.Bucket + "/prod"

// useS3 sets the variables with which all processes of the test use an S3 server.
func useS3(t *testing.T, endpoint string) {
	t.Setenv("AWS_ENDPOINT_URL", endpoint)
	t.Setenv("AWS_ACCESS_KEY_ID", fakes3.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", fakes3.SecretKey)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
}

func unavailable(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	fakes3.Refuse(w, http.StatusServiceUnavailable, "ServiceUnavailable", "The server is down.")
}

// encrypt creates a key that all commands of the test use, and returns the flag of the members.
func encrypt(t *testing.T) string {
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	must(t, err)
	file := filepath.Join(t.TempDir(), "backup.key")
	must(t, os.WriteFile(file, []byte(key.String()), 0o600))
	t.Setenv("CONCORD_BACKUP_IDENTITY", file)
	return "--backup-recipient=" + key.Recipient().String()
}

// run runs a command that must succeed.
func run(t *testing.T, args ...string) *os.ProcessState {
	t.Helper()
	cmd := exec.Command(*program, args...)
	out, err := cmd.CombinedOutput()
	t.Logf("$ concord %s\n%s", strings.Join(args, " "), out)
	must(t, err)
	return cmd.ProcessState
}

type members struct {
	*client.Client
	t       *testing.T
	dir     string
	cluster *cluster.Cluster
}

// newMembers prepares a cluster whose data directories are in dir.
func newMembers(t *testing.T, dir string, count int, flags ...string) *members {
	c := cluster.NewFor(t, cluster.Config{Program: *program, Size: count, Client: client.Config{Timeout: time.Minute}, Timeout: time.Minute})
	for _, m := range c.Members {
		m.DataDir = filepath.Join(dir, m.Name) // the logs are elsewhere, because tests fill or delete dir
		m.Args = append(m.ServeArgs("--peers", c.Peers()), flags...)
		t.Cleanup(func() {
			m.Kill()
			log, _ := os.ReadFile(m.LogFile)
			if strings.Contains(string(log), fakes3.SecretKey) || strings.Contains(string(log), fakes3.AccessKey) {
				t.Errorf("the log of %s contains credentials", m.Name)
			}
		})
	}
	return &members{t: t, dir: dir, cluster: c}
}

func (c *members) start() *members {
	must(c.t, c.cluster.Start(c.t.Context()))
	c.Client = c.cluster.Client
	return c
}

func (c *members) leader() *cluster.Member {
	leader, err := c.cluster.Leader(c.t.Context())
	must(c.t, err)
	return leader
}

// restore restores a destination into a new cluster, and starts it.
func restore(t *testing.T, count int, args ...string) *members {
	c := newMembers(t, t.TempDir(), count)
	run(t, append([]string{"backup", "restore", "--data-dir", filepath.Join(c.dir, "n1"), "--peers", c.cluster.Peers()}, args...)...)
	return c.start()
}

// await waits for a state of the backups.
func (c *members) await(what string, ok func(*client.ClusterBackups) bool) {
	c.t.Helper()
	cluster.Until(c.t, what, func(ctx context.Context) error {
		s, err := c.ClusterStatus(ctx)
		if err == nil && (s.Backups == nil || !ok(s.Backups)) {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("the state is %+v", s.Backups)
		}
		return err
	})
}

func verified(b *client.ClusterBackups) bool { return b.VerifiedAgeMillis >= 0 && b.Problem == "" }

func failing(b *client.ClusterBackups) bool { return b.Problem != "" }

// awaitUpload waits until the destination has all earlier writes.
func (c *members) awaitUpload() {
	c.t.Helper()
	since := time.Now()
	_, err := c.Put(c.t.Context(), "last", "")
	must(c.t, err)
	c.await("the next upload", func(b *client.ClusterBackups) bool {
		return verified(b) && b.UploadAgeMillis < time.Since(since).Milliseconds()-100
	})
}
