package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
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
			virtualTime(t, func(t *testing.T) {
				c := newTestCluster(t, 3, append(opts, fastElections())...)
				c.openAll()
				c.close(2)
				image, peers := c.image(2), maps.Clone(c.peers)
				peers["n3"] = c.net.newAddr()
				var dialed atomic.Bool
				openCopy := func() error {
					n, err := openWith(t.Context(), image, c.options(2, Peers(peers["n3"], peers), func(cfg *Config) {
						cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
							if addr != c.peers["n3"] {
								dialed.Store(true)
							}
							return c.net.dial(ctx, addr)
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
		})
	}
}

// openClone opens a copy of n3 that advertises the address of its original, but listens elsewhere.
func (c *testCluster) openClone(image string, more ...Option) (*Node, error) {
	return openWith(c.t.Context(), image, c.options(2, slices.Insert(more, 0, Peers(c.net.newAddr(), c.peers))...)...)
}

// A lookup can end at any moment of an attempt to connect, also just before its timeout.
func TestDistantCloneWithTheAddressOfItsOriginalDoesNotStart(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		network := newVirtualNetwork(farRoundTrip / 2)
		c := newTestClusterOn(t, network, 3, Timing(farRoundTrip/2, 5*farRoundTrip), withHostNames(0))
		c.openAll()
		c.close(2)
		stopped := c.image(2)
		c.open(2)
		withHandshake := func(cfg *Config) {
			cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				time.Sleep(farRoundTrip)
				return network.dial(ctx, addr)
			}
		}
		for lookupTime := time.Duration(0); lookupTime <= 6*time.Second; lookupTime += farRoundTrip * 3 / 4 {
			image := filepath.Join(t.TempDir(), "image")
			checkErr(t, "copy", os.CopyFS(image, os.DirFS(stopped)), nil)
			n, err := c.openClone(image, withHandshake, withHostNames(lookupTime))
			if err == nil {
				defer n.Close()
			}
			checkErr(t, fmt.Sprintf("start beside the original, with lookups of %v", lookupTime), err, errCopy)
		}
	})
}

// withCloneImage calls test with a running cluster, and a copy of the directory of n3.
func withCloneImage(t *testing.T, test func(c *testCluster, image string)) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, withHostNames(0))
		c.openAll()
		c.close(2)
		image := c.image(2)
		c.open(2)
		test(c, image)
	})
}

func TestCloneDoesNotStartIfItsSearchIsInterrupted(t *testing.T) {
	withCloneImage(t, func(c *testCluster, image string) {
		ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Second)
		defer cancel()
		n, err := openWith(ctx, image, c.options(2, Peers(c.net.newAddr(), c.peers), withHostNames(5*time.Second))...)
		if err == nil {
			defer n.Close()
		}
		checkErr(c.t, "start with an early deadline", err, context.DeadlineExceeded)
	})
}

// lateContext ends only some time after its deadline, as a context on a busy machine does.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

func TestCloneDoesNotStartIfOnlyItsSocketNoticesTheDeadline(t *testing.T) {
	withCloneImage(t, func(c *testCluster, image string) {
		deadline := time.Now().Add(400 * time.Millisecond)
		ctx, cancel := context.WithDeadline(c.t.Context(), deadline.Add(time.Millisecond))
		defer cancel()
		dropsPackets := func(cfg *Config) {
			cfg.Hooks.Dial = func(context.Context, string) (net.Conn, error) {
				time.Sleep(time.Until(deadline))
				return nil, os.ErrDeadlineExceeded
			}
		}
		n, err := openWith(lateContext{ctx, deadline}, image, c.options(2, Peers(c.net.newAddr(), c.peers), withHostNames(0), dropsPackets)...)
		if err == nil {
			defer n.Close()
		}
		checkErr(c.t, "start with an early deadline", err, context.DeadlineExceeded)
	})
}

func TestCloneDoesNotStartIfItsFirstPacketIsLost(t *testing.T) {
	withCloneImage(t, func(c *testCluster, image string) {
		var lost atomic.Bool
		n, err := c.openClone(image, withHostNames(0), func(cfg *Config) {
			cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if lost.CompareAndSwap(false, true) {
					<-ctx.Done()
				}
				return c.net.dial(ctx, addr)
			}
		})
		if err == nil {
			defer n.Close()
		}
		checkErr(c.t, "start beside the original", err, errCopy)
	})
}

// The clone starts while its original is down. Only the peers see both.
func TestStatusShowsClone(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		c.close(2)
		clone := succeeds[*Node](t)(c.openClone(c.image(2)))
		defer clone.Close()
		c.start(2)
		poll.Until(t, "a peer finds the clone", func() bool { return c.nodes[0].cloneOfPeer() != "" })
		const want = `two processes have the ID of member "n3"`
		o := overviewOf(t, c.nodes[0])
		if notes := strings.Join(o.Health().Notes, "\n"); !strings.Contains(notes, want) {
			t.Errorf("the notes are %q, want %q", notes, want)
		}
		checkErr(t, "stop the clone", clone.Close(), nil)
		poll.Until(t, "the report ends", func() bool { return c.nodes[0].conflictCondition().Reason == "" })
		c.waitReady(2)
	})
}

// A copy that ran would store backups in the destination of the original, and would make the
// original reject writes.
func TestCopyOfSingleMemberDoesNotStart(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		original := newTestCluster(t, 1, serveConflict)
		clone := newTestClusterOn(t, original.net, 1, serveConflict)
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

		// A later copy must search at the new address.
		clone.waitFor(func() error {
			files, err := filepath.Glob(filepath.Join(clone.dirs[0], "snap", "*.snap"))
			if len(files) < 2 {
				return fmt.Errorf("no snapshot after the move: %v, %v", files, err)
			}
			return nil
		})
		clone.close(0)
		image = clone.image(0)
		clone.open(0)
		n, err = openWith(t.Context(), image, original.options(0)...)
		if err == nil {
			defer n.Close()
		}
		checkErr(t, "start beside the moved original", err, errCopy)
	})
}

// The original has received a new ID since the copy was made, so the copy would join as a further
// member.
func TestOldCopyDoesNotJoin(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 4, 3)
		f.open(0, 1, 2)
		f.waitPut(2, true)
		settings := f.nodes[0].Settings()
		settings.Autopilot = false // the old ID remains in the member list, so the cluster permits it to heal
		eventually(t, func() error { return f.nodes[0].SetSettings(t.Context(), settings) })
		f.close(2)
		old := &testCluster{t: t, dirs: []string{filepath.Join(t.TempDir(), "old")}}
		checkErr(t, "move", os.Rename(f.dirs[2], old.dirs[0]), nil)
		f.open(2)

		remove := func(dir string, rejoinAt []string) error {
			facts, _, err := start.Inspect(vfs.OS(), dir)
			facts.File.Left = true
			facts.File.RejoinAt = rejoinAt
			return errors.Join(err, memberfile.Save(vfs.OS(), dir, facts.File))
		}
		for name, prepare := range map[string]func(dir string) error{
			"removed":  func(dir string) error { return remove(dir, nil) },
			"absent":   func(dir string) error { return remove(dir, f.addrs[:2]) },
			"lost log": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "wal")) },
			"lost log and snapshots": func(dir string) error {
				return errors.Join(os.RemoveAll(filepath.Join(dir, "wal")), os.RemoveAll(filepath.Join(dir, "snap")))
			},
		} {
			f.dirs[3] = old.image(0)
			checkErr(t, name, prepare(f.dirs[3]), nil)
			var err error
			f.nodes[3], err = f.tryOpen(t.Context(), 3, Name("n3"), withHealing)
			f.close(3)
			if !errors.Is(err, errCopy) {
				t.Errorf("%s: the start returns %v, want %v", name, err, errCopy)
			}
		}
	})
}

// A default name contains the port, so each member finds its former name at its former address.
func TestMembersThatLeftJoinOnSwappedPorts(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]Option{"configured names": nil, "default names": {func(c *Config) { c.Name = "" }}} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				f := newDiscoveryCluster(t, 3, 1)
				f.open(0)
				for i := 1; i <= 2; i++ {
					f.openMember(i, opts...)
					checkErr(t, "wait", f.nodes[i].Ready(t.Context()), nil)
					eventually(t, func() error { return f.nodes[i].Leave(t.Context()) })
					f.close(i)
				}
				f.addrs[1], f.addrs[2] = f.addrs[2], f.addrs[1]
				for i := 1; i <= 2; i++ {
					f.openMember(i, opts...)
					f.waitPut(i, true)
				}
			})
		})
	}
}

func TestAdviceEndsTheConflictWithAnErasedCopy(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newTwoSites(t)
		f.openMember(3, serveConflict)
		for i := range 3 {
			f.waitConflict(i, "a recovered copy")
		}
		f.close(3)
		if next := f.conflictCondition(0).Next; !strings.Contains(next, "Choose between two clusters") {
			t.Errorf("next step %q, want the section of the manual", next)
		}
		f.close(0)
		f.openMember(0, keepData)
		for i := range 3 {
			f.waitConflict(i, "")
		}
	})
}
