package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/member/levels"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// asRelease makes a member report a version and a feature level, and keep a cluster at that level.
func asRelease(version string, level uint32) Option {
	return func(c *Config) { c.Hooks.Version, c.Hooks.Level = version, level }
}

// asFirstRelease imitates the program whose data needs the most changes.
var asFirstRelease = asRelease("0.1.0", 1)

// newOldCluster returns a stopped cluster that the first release has formed. It has the key "old".
func newOldCluster(t *testing.T, size int, opts ...Option) *testCluster {
	t.Helper()
	c := newTestCluster(t, size, append(opts, fastElections())...)
	c.formAs(asFirstRelease)
	c.closeAll()
	return c
}

// formAs forms the cluster with another program than that of later starts, and puts the key "old".
func (c *testCluster) formAs(program Option) {
	c.t.Helper()
	opts := c.opts
	c.opts = append([]Option{program}, opts...)
	c.openAll()
	c.opts = opts
	for i := range c.nodes {
		c.waitPublished(i)
	}
	c.put(0, "old")
}

func (c *testCluster) closeAll() {
	for i := range c.nodes {
		c.close(i)
	}
}

// checkServes waits until member i serves the old key at the serving level, without history.
func (c *testCluster) checkServes(i int) {
	c.t.Helper()
	c.waitReady(i)
	n := c.nodes[i]
	checkValue(c.t, n, "old", "1")
	if level := n.machine.ClusterLevel(); level != machine.ServingLevel || n.machine.History().Enabled {
		c.t.Errorf("%s has level %d and history %t, want level %d without history",
			n.Name(), level, n.machine.History().Enabled, machine.ServingLevel)
	}
}

func TestSoleMemberServesOldDataWhenOpenReturns(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		for level := range uint32(machine.ServingLevel) {
			dir := t.TempDir()
			old := open(t, dir, asRelease("0.1.0", level+1))
			mustPut(t, old, "old")
			checkErr(t, "close", old.Close(), nil)
			n := succeeds[*Node](t)(openWith(t.Context(), dir))
			_, err := n.Get(t.Context(), "old", kv.Eventual)
			checkErr(t, fmt.Sprint("read the data of level ", level+1), errors.Join(err, n.Close()), nil)
		}
	})
}

// The old program of an absent voter stops when it returns, and loses nothing.
func TestAbsentVoterDoesNotPreventTheRaise(t *testing.T) {
	for name, option := range map[string]Option{"autopilot": func(*Config) {}, "etcd's rules": OperatorManaged()} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := newOldCluster(t, 3, option)
				c.start(0)
				c.start(1)
				c.checkServes(0)
				c.put(1, "new")

				n := succeeds[*Node](t)(openWith(t.Context(), c.dirs[2], c.options(2, asFirstRelease)...))
				<-n.Done()
				if _, ok := errors.AsType[*machine.LevelError](errors.Join(n.Err(), n.Close())); !ok {
					t.Errorf("the old program has ended with %v, want a LevelError", n.Err())
				}
				c.start(2)
				c.checkServes(2)
				checkValue(t, c.nodes[2], "new", "1")
			})
		})
	}
}

func TestMemberServesNothingBeforeTheRaise(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newOldCluster(t, 3)
		c.start(0)
		n, ctx := c.nodes[0], t.Context()
		_, read := n.Get(ctx, "old", kv.Eventual)
		_, put := n.Put(ctx, "new", "1")
		_, _, token := n.CreateToken(ctx, kv.NewAccessToken{ID: kv.TokenID{1}})
		for name, err := range map[string]error{"eventual read": read, "put": put, "new token": token} {
			checkErr(t, name, err, writepath.ErrLowLevel)
			checkErr(t, name+" must move to another member", err, kv.ErrNoLeader)
		}
		for _, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("old"), Start: 1}) {
			checkErr(t, "watch", err, kv.ErrNoLeader)
			break
		}
		_, err := n.Overview(ctx)
		checkErr(t, "status", err, nil)
		c.start(1)
		c.checkServes(0)
	})
}

func TestRaiseWorksOnAFullDisk(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		disks := map[string]*vfs.Mem{"n1": {Capacity: 20 << 20}, "n2": {Capacity: 20 << 20}, "n3": {Capacity: 20 << 20}}
		c := newTestCluster(t, 3, fastElections(), func(c *Config) { c.Hooks.Files = disks[c.Name] })
		c.formAs(asFirstRelease)
		for _, disk := range disks {
			size, free := disk.Space()
			disk.Resize(size - free)
		}
		var err error
		for i := 0; err == nil && i < 200; i++ {
			_, err = kv.Put(t.Context(), c.nodes[0], fmt.Sprint(i), make([]byte, 32<<10))
		}
		checkErr(t, "put on full disks", err, kv.ErrNoSpace)
		c.closeAll()

		c.openAll()
		c.checkServes(1)
		_, err = c.nodes[1].Put(t.Context(), "new", "1")
		checkErr(t, "put after the upgrade", err, kv.ErrNoSpace)
		_, err = c.nodes[1].Delete(t.Context(), "0")
		checkErr(t, "delete after the upgrade", err, nil)
	})
}

func TestRaiseWorksDuringAnAlarm(t *testing.T) {
	for name, kind := range map[string]kv.AlarmType{"no space": kv.AlarmNoSpace, "corrupt": kv.AlarmCorrupt} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := newTestCluster(t, 3, fastElections())
				c.formAs(asFirstRelease)
				alarm := kv.Alarm{Member: c.nodes[2].id, Type: kind}
				c.close(2)
				c.waitFor(func() error {
					_, err := c.nodes[0].SetAlarm(t.Context(), alarm, true)
					return err
				})
				c.closeAll()

				c.start(0)
				c.start(1)
				c.checkServes(0)
				cleared, err := c.nodes[0].SetAlarm(t.Context(), alarm, false)
				if !cleared || err != nil {
					t.Errorf("clear the alarm %v: got %t and %v", kind, cleared, err)
				}
				c.put(0, "new")
			})
		})
	}
}

// A member that was quarantined before the upgrade serves again only after a comparison.
func TestRaiseWorksWhileAllMembersAreQuarantined(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newOldCluster(t, 3)
		for _, dir := range c.dirs {
			file := succeeds[memberfile.File](t)(memberfile.Load(vfs.OS(), dir))
			file.DataMismatch = true
			checkErr(t, "save", memberfile.Save(vfs.OS(), dir, file), nil)
		}
		for i := range c.nodes {
			c.start(i)
		}
		c.waitLevel(machine.ServingLevel)
	})
}

// The autopilot must not take the votes that an operator has given, also not by a decision from
// before the raise. A voter that hangs delays the raise.
func TestRaiseKeepsVoters(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), asRelease("0.8.0", 1))
		c.openAll()
		for range 2 {
			id := c.nodes[c.openNew()].id
			c.waitFor(func() error { return c.nodes[0].PromoteMember(t.Context(), id) })
		}
		c.waitVoters(0, 1, 2, 3, 4)
		c.closeAll()
		hanging := c.net.(*virtualNetwork).listen(c.peers["n5"])
		defer hanging.Close()

		c.opts = []Option{fastElections()}
		for i := range 4 {
			c.start(i)
		}
		c.waitReady(0)
		checkAlways(t, c.nodes[0], func() error {
			members := c.nodes[0].machine.Members()
			if slices.ContainsFunc(members, func(m kv.Member) bool { return m.Learner }) {
				return fmt.Errorf("got the members %+v, want five voters", members)
			}
			return nil
		})
	})
}

// A token of level 1 gets its deadline from the first log entry after the raise. That entry must
// not depend on a client.
func TestRaiseLetsOldTokensExpireDuringDowntime(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		dir, ctx := t.TempDir(), t.Context()
		old := open(t, dir, asFirstRelease)
		succeeds[bool](t)(old.Bootstrap(ctx, kv.TokenID{1}))
		token := kv.NewAccessToken{ID: kv.TokenID{2}, Roles: []string{kv.RootName}, TTL: time.Minute}
		_, _, err := old.CreateToken(ctx, token)
		checkErr(t, "create a token", errors.Join(err, old.Close()), nil)

		n := open(t, dir)
		succeeds[kv.Caller](t)(n.TokenCaller(ctx, token.ID))
		poll.Until(t, "the new version is published", func() bool { return n.machine.Members()[0].Version == Version })
		checkErr(t, "close", n.Close(), nil)
		time.Sleep(2 * time.Minute)
		_, err = open(t, dir).TokenCaller(ctx, token.ID)
		checkErr(t, "use the token after its TTL", err, kv.ErrInvalidAuthToken)
	})
}

func checkNamesBothWays(t *testing.T, err error) {
	t.Helper()
	if !levels.IsEarlierRelease(err) {
		t.Fatalf("got %v, want the refusal of an earlier release", err)
	}
	for _, want := range []string{"upgrade all members to 0.8.0 first", "stop all members"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error %q lacks %q", err, want)
		}
	}
}

func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		files[path] = string(data)
		return err
	})
	checkErr(t, "read the directory", err, nil)
	return files
}

func TestStartBesideEarlierReleaseChangesNothing(t *testing.T) {
	t.Parallel()
	earlier := asRelease("0.7.0", machine.Level5)
	c := newTestClusterOn(t, realNetwork{t}, 3, withSmallLogFiles)
	c.formAs(earlier)
	c.close(2)
	before := filesIn(t, c.dirs[2])
	_, err := openWith(t.Context(), c.dirs[2], c.options(2)...)
	checkNamesBothWays(t, err)
	if !maps.Equal(before, filesIn(t, c.dirs[2])) {
		t.Error("the refused start has changed the data directory")
	}

	c.closeAll()
	c.start(1)
	c.start(2)
	c.checkServes(2)
	c.open(0, earlier) // a late member of the old release must not prevent a restart
	c.close(2)
	c.open(2)
}

func TestJoinNeedsThePreviousRelease(t *testing.T) {
	for version, joins := range map[string]bool{"0.7.0": false, "0.8.0": true, "0.10.0": true} {
		t.Run(version, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := newTestCluster(t, 3, fastElections())
				c.formAs(asRelease(version, machine.Level5))
				c.close(2)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				n, err := openWith(ctx, t.TempDir(), c.options(2)...)
				if joins {
					checkErr(t, "join a cluster of "+version, err, nil)
					c.nodes[2] = n
					return
				}
				checkNamesBothWays(t, err)
				if members := c.nodes[0].machine.Members(); len(members) != 3 {
					t.Errorf("the refused join has changed the members to %+v", members)
				}
			})
		})
	}
}

// An old member can start after the check that a new one makes at its start.
func TestRaiseEndsNoRunningMember(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newOldCluster(t, 3)
		c.start(0)
		c.start(1, asFirstRelease)
		c.start(2, asFirstRelease)
		upgraded := c.nodes[0]
		c.nodes[0] = nil
		<-upgraded.Done()
		checkNamesBothWays(t, errors.Join(upgraded.Err(), upgraded.Close()))
		c.put(1, "new")
		c.open(0, asFirstRelease)
		c.waitLevel(1)
	})
}
