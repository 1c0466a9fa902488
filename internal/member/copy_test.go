package member

import (
	"context"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/test/harness/loopback"
)

// image returns a copy of the data directory of a closed member.
func (c *testCluster) image(i int) string {
	c.t.Helper()
	dir := filepath.Join(c.t.TempDir(), "image")
	checkErr(c.t, "copy", os.CopyFS(dir, os.DirFS(c.dirs[i])), nil)
	return dir
}

func TestRefusedCopyStaysDownWhileTheOriginalRestarts(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]Option{"autopilot": nil, "operator": {OperatorManaged()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTestCluster(t, 3, append(opts, fastElections())...)
			c.openAll()
			c.close(2)
			image, peers := c.image(2), maps.Clone(c.peers)
			peers["n3"] = loopback.For(t)
			var dialed atomic.Bool
			openCopy := func() error {
				n, err := openWith(t.Context(), image, c.options(2, Peers(peers["n3"], peers), func(cfg *Config) {
					cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
						if addr != c.peers["n3"] {
							dialed.Store(true)
						}
						return dialAddr(ctx, addr)
					}
				})...)
				if err == nil {
					return n.Close()
				}
				return err
			}
			c.open(2)
			checkErr(t, "start beside the original", openCopy(), errCopy)
			c.close(2)
			checkErr(t, "start while the original is down", openCopy(), errCopy)
			if dialed.Load() {
				t.Error("the copy has connected to another member")
			}
			marks, _ := filepath.Glob(filepath.Join(image, "copy-of-*"))
			for _, mark := range marks {
				checkErr(t, "delete the mark", os.Remove(mark), nil)
			}
			checkErr(t, "start as the replacement", openCopy(), nil)
		})
	}
}

// A copy that ran would store backups in the destination of the original, and would make the original reject writes.
func TestCopyOfSingleMemberDoesNotStart(t *testing.T) {
	t.Parallel()
	original, clone := newTestCluster(t, 1, serveConflict), newTestCluster(t, 1, serveConflict)
	original.openAll()
	original.close(0)
	image := original.image(0)
	clone.dirs[0] = original.image(0)
	original.open(0)
	n, err := openWith(t.Context(), image, clone.options(0)...)
	if err == nil {
		defer n.Close()
	}
	checkErr(t, "start beside the original", err, errCopy)
	original.put(0, "original")
	original.close(0)
	clone.open(0)
	clone.put(0, "moved")
}
