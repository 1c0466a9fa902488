package main

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

// joinedMachines returns the running members n1 to nCOUNT, and the commands that start them again.
func joinedMachines(s *site, count int) (all []*siteMachine, args [][]string) {
	for i := range count {
		m := s.machine("n" + strconv.Itoa(i+1))
		all = append(all, m)
		if i == 0 {
			args = append(args, m.initArgs())
		} else {
			args = append(args, m.joinArgs(all[0].root(0, "", "cluster", "invite")))
		}
		m.start(args[i]).await("Started n1|joined prod")
	}
	return all, args
}

func (m *siteMachine) rotated(file string) string { return m.read(m.home, "rotated-keys", file) }

func (m *siteMachine) token() string {
	p, err := profile.Load(m.home)
	m.check(err)
	return p.Token
}

// checkNowhere fails if a key of m is in the data, the log output or a backup.
func (m *siteMachine) checkNowhere() {
	m.root(0, "", "backup", "create", "after.backup")
	files := []string{filepath.Join(m.dir, "members.log"), filepath.Join(m.dir, "after.backup")}
	m.check(filepath.WalkDir(filepath.Join(m.home, "data"), func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			files = append(files, path)
		}
		return err
	}))
	keys := []string{strings.TrimSpace(m.rotated("secret")), strings.Split(m.rotated("ca.key"), "\n")[2], m.token()}
	for _, file := range files {
		data, _ := os.ReadFile(file) // the member can delete a file
		for _, key := range keys {
			if strings.Contains(string(data), key) {
				m.Errorf("%s contains the key %s", file, key)
			}
		}
	}
}

func TestRotateKeysPlanned(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	all, _ := joinedMachines(s, 3)
	n1, n2, n4 := all[0], all[1], s.machine("n4")
	s.run(0, "", n1.root(0, "", "token", "create", "--name", "alice", "--role", "root", "--login"), "login")
	admin := n1.root(0, "", "token", "create", "--name", "admin", "--role", "concord:cluster")
	n1.root(6, "permission denied", "cluster", "rotate-keys", "--token", admin)
	n1.root(4, "no replacement of the keys is in progress", "cluster", "rotate-keys", "--finish")
	oldToken, before := n2.token(), s.read(n2.home, "keys", "secret")+s.read(n2.home, "keys", "ca.key")
	copied := []string{"get", "a", "--endpoints", n1.clients, "--tls-ca", "n1/keys/ca.pem", "--token", oldToken}

	cfg, err := client.LoadProfile(n2.home)
	s.check(err)
	cfg.Timeout = time.Minute
	c, err := client.New(cfg)
	s.check(err)
	defer c.Close()
	_, err = c.Put(t.Context(), "a", "1")
	s.check(err)
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	load.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if _, err := c.Put(t.Context(), "a", "1"); err != nil {
				t.Errorf("a write during the replacement: %v", err)
				return
			}
		}
	})

	n1.root(0, `transition period has started.*\[3/6\]`, "cluster", "rotate-keys")
	announced := n1.rotated("ca.pem")
	n2.root(0, "transition period has started", "cluster", "rotate-keys")
	s.run(0, "rotate-keys --finish", "", "cluster", "status") // this profile adopts the authority
	s.run(0, "^1", "", copied...)
	n4.start(n4.joinArgs(n1.root(0, "", "cluster", "invite"))).await("n4 joined prod")
	unused := n1.root(0, "", "cluster", "invite")
	n1.root(0, `keys are replaced.*role root: alice.*machine-n2.*\[6/6\]`, "cluster", "rotate-keys", "--finish")
	n1.root(0, `\[6/6\]`, "cluster", "rotate-keys", "--finish")

	for _, m := range append(all, n4) {
		m.root(0, "^1", "get", "a", "--endpoints", m.clients)
		if got := m.rotated("ca.pem"); got != n1.rotated("ca.pem") || !strings.HasSuffix(announced, got) {
			t.Errorf("%s has the authority\n%s\nwant the second one of\n%s", m.name, got, announced)
		}
	}
	if status := s.run(0, "3 of 3", "", "cluster", "status"); strings.Contains(status, "keys") {
		t.Errorf("the status still has a note:\n%s", status)
	}
	if saved := s.read(s.dir, "profiles", "prod.json"); strings.Count(saved, "BEGIN") != 1 {
		t.Errorf("the profile still trusts the old authority:\n%s", saved)
	}
	s.run(5, "unknown authority", "", copied...)
	n1.root(6, "invalid auth token", "get", "a", "--token", oldToken)
	s.machine("n5").failToJoin(4, "expected authority", unused)
	if after := s.read(n2.home, "keys", "secret") + s.read(n2.home, "keys", "ca.key"); after != before {
		t.Error("the member has written the directory of its setup")
	}
	n2.checkNowhere()
}

// TestRotateKeysAfterKills kills a member during each step, and continues at another member.
func TestRotateKeysAfterKills(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	all, args := joinedMachines(s, 3)
	rotate := func(m *siteMachine, start bool) (kv.KeyRotationResult, error) {
		cfg, err := client.LoadProfile(m.home)
		if err != nil {
			return kv.KeyRotationResult{}, err
		}
		cfg.Endpoints = []string{m.clients}
		c, err := client.New(cfg)
		if err != nil {
			return kv.KeyRotationResult{}, err
		}
		defer c.Close()
		return c.RotateKeys(t.Context(), kv.KeyRotation{Start: start, Now: true})
	}
	oldToken := all[0].token()
	// The steps have these effects on the member that is killed. It also is the member that makes
	// the step.
	for i, effect := range []string{`"phase":1`, `"phase":2`, `"phase":3`, "revoked", `"phase":4`} {
		victim, next := all[i%3], all[(i+1)%3]
		ctx, stop := context.WithCancel(t.Context())
		var steps sync.WaitGroup
		steps.Go(func() {
			for ctx.Err() == nil {
				if r, err := rotate(victim, i == 0); err == nil && r.Step != kv.KeysAwaited && reached(victim, effect, r) {
					return
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
		if effect != "revoked" {
			cluster.Until(t, effect, func(context.Context) error {
				if !reached(victim, effect, kv.KeyRotationResult{}) {
					return os.ErrNotExist
				}
				return nil
			})
			stop()
		}
		if effect == "revoked" {
			steps.Wait()
		}
		victim.process.Kill()
		stop()
		steps.Wait()
		s.until("cannot continue: .*"+victim.name+" does not respond", "cluster", "rotate-keys", "--now", "--wait", "1ms", "--profile", next.home)
		victim.start(args[i%3]).await("Started n1|joined prod")
		if i == 0 {
			victim.root(4, "replaces its keys", "cluster", "invite", "--endpoints", victim.clients)
			next.root(0, "replacement of the keys is incomplete|differ in their keys", "cluster", "status")
		}
	}
	all[2].root(0, `\[6/6\]`, "cluster", "rotate-keys", "--now")
	for _, m := range all {
		m.root(0, "OK", "put", "a", "1", "--endpoints", m.clients)
		if state := m.rotated("state.json"); !strings.Contains(state, `"phase":5`) || !strings.Contains(state, `"number":1`) {
			t.Errorf("%s has not completed the first rotation: %s", m.name, state)
		}
	}
	all[1].root(6, "invalid auth token", "get", "a", "--token", oldToken)
}

// reached reports whether the state of m contains effect, or whether r has the effect "revoked".
func reached(m *siteMachine, effect string, r kv.KeyRotationResult) bool {
	state, _ := os.ReadFile(filepath.Join(m.home, "rotated-keys", "state.json")) // missing before the first step
	return strings.Contains(string(state), effect) || effect == "revoked" && r.Step == kv.KeysTokensRevoked
}

func TestRotateKeysAfterTheft(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	all, args := joinedMachines(s, 5)
	n1, n4, n5 := all[0], all[3], all[4]
	n1.root(0, "transition period", "cluster", "rotate-keys")
	known := n5.rotated("ca.pem")
	own := n5.root(0, "", "token", "create", "--name", "made-on-n5", "--role", "root")
	n5.root(0, "", "token", "create", "--name", "indirect", "--role", "root", "--token", own)
	n5.root(0, "", "cluster", "invite")
	n5.process.Kill()
	n1.root(0, "Revoked its tokens: join-.*machine-n5, machine-n5-.*remain valid: indirect, made-on-n5.*rotate-keys --now", "cluster", "remove", "n5")
	n5.root(6, "invalid auth token", "cluster", "invite", "--endpoints", n1.clients)

	n5.start(args[4]) // with the secret, it joins again
	s.until("n5 +learner", "cluster", "members", "--profile", n1.home)
	n1.root(4, "may have returned after their removal: n5", "cluster", "rotate-keys", "--now")
	n5.process.Kill()
	n1.root(0, "removed", "cluster", "remove", "n5")

	n4.process.Kill()
	n1.root(5, "n4 does not respond.*--skip n4", "cluster", "rotate-keys", "--now", "--wait", "1s")
	n1.root(4, "no majority", "cluster", "rotate-keys", "--now", "--skip", "n2,n3,n4")
	n1.root(0, "former member n5: indirect, made-on-n5.*Locked out: n4", "cluster", "rotate-keys", "--now", "--skip", "n4")
	if strings.Contains(known, n1.rotated("ca.pem")) {
		t.Error("the authority is that of the planned replacement, which the stolen machine has")
	}
	n5.start(args[4]).await("another secret")
	n4.start(args[3]).await("must join again with a new join token")
	s.until("n1 and n4 have different cluster secrets.*concord join", "cluster", "status", "--profile", n1.home)
	s.check(n4.process.Terminate())
	n4.start(n4.joinArgs(n1.root(0, "", "cluster", "invite"))).await("n4 joined prod")
	n4.root(0, "OK", "put", "a", "1", "--endpoints", n4.clients)
	if members := n1.root(0, "n4", "cluster", "members"); strings.Contains(members, "n5") {
		t.Errorf("the stolen machine is a member:\n%s", members)
	}
	n1.root(0, `\[6/6\]`, "cluster", "rotate-keys", "--finish")
	n1.root(0, "tokens revoked: machine-n4", "token", "revoke", "--machine", "n4")
	n1.root(3, "belongs to the machine", "token", "revoke", "--machine", "nosuch")
}

func TestRemoveKeepsLastRootToken(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	all, _ := joinedMachines(s, 2)
	all[0].root(0, "root +role root .* n1 ", "token", "ls")
	all[1].root(0, "tokens revoked: root", "token", "revoke", "--machine", "n1")
	all[1].root(0, "machine-n2 remains, because it is the last root credential", "cluster", "remove", "n2")
	all[1].root(0, "OK", "put", "a", "1", "--endpoints", all[0].clients)
}

func TestStatusShowsKeyFiles(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	all, _ := joinedMachines(s, 2)
	keys := filepath.Join(all[1].home, "keys")
	s.run(0, "", "", "tls", "ca", "other", "--dir", "other")
	s.check(os.WriteFile(filepath.Join(keys, "ca.pem"), []byte(s.read(keys, "ca.pem")+s.read(s.dir, "other", "ca.pem")), 0o600))
	all[0].root(0, `differ in their keys: secret \w+ and authority \w+ on n1; secret \w+ and authority \w+\+\w+ on n2`, "cluster", "status")
	s.check(os.WriteFile(filepath.Join(keys, "ca.pem"), []byte(s.read(s.dir, "other", "ca.pem")), 0o600))
	all[0].root(0, "n2 cannot restart with its key files: ca.key is not the key", "cluster", "status")
	s.run(0, `noproxy = "\*"`, "", "profile", "export", "curl", all[0].home)
}
