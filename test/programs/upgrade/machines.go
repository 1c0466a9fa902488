package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// testMachines upgrades a cluster that 'init --start' and 'join' have formed at feature level 1.
// Its tokens record neither their machine nor their creator, and its backups span the raise.
func (t *upgradeTest) testMachines(ctx context.Context) error {
	if err := t.newCluster("machines", 3); err != nil {
		return err
	}
	defer t.Close()
	backups := filepath.Join(t.Dir, "machine-backups")
	if err := errors.Join(os.Mkdir(backups, 0o700), t.setUpMachines(ctx, backups)); err != nil {
		return err
	}
	if err := t.putAndBackUp(ctx, backups, "good"); err != nil {
		return err
	}
	beforeRaise := time.Now()
	for _, m := range t.Members {
		if err := restart(m, t.Program); err != nil {
			return err
		}
		if _, err := t.asRoot(ctx, `^5$`, "cluster level -o value --endpoints "+m.ClientAddr); err != nil {
			return err
		}
	}
	if err := t.restoreAcrossRaise(ctx, backups, beforeRaise); err != nil {
		return err
	}
	for _, name := range []string{"newer", "held"} {
		if _, err := t.asRoot(ctx, ``, "token revoke "+name); err != nil {
			return err
		}
	}
	for _, step := range [][2]string{
		{`3 of 3 voters`, "cluster status"},
		{`(?s)Revoked its tokens: machine-n3\n.*do not record whether n3 has created them: join-`, "cluster remove n3"},
		{`(?m)Revoked the tokens join-\S+ machine-n2, root$`, "cluster rotate-keys --now"},
		{`OK`, "put a 1"},
	} {
		if _, err := t.asRoot(ctx, step[0], step[1]); err != nil {
			return err
		}
	}
	fmt.Println("a cluster of level 1 has removed a machine and replaced its keys after the upgrade")
	return nil
}

// setUpMachines starts the members with the released program. The DataDir of each is the directory
// of its machine, which also contains a root profile.
func (t *upgradeTest) setUpMachines(ctx context.Context, backups string) error {
	start := func(m *cluster.Member, args ...string) error {
		m.Args = append(args, "--name", m.Name, "--client-addr", m.ClientAddr, "--peer-addr", m.PeerAddr)
		m.BeforeStart = func(cmd *exec.Cmd) {
			cmd.Env = append(t.environment(), "CONCORD_NO_HISTORY=true", "CONCORD_BACKUP_TO="+backups,
				"CONCORD_NO_MULTICAST=true", "CONCORD_GOSSIP_ADDR=127.0.0.1:0")
		}
		return m.Start()
	}
	first := t.Members[0]
	if err := start(first, "init", "--start", first.DataDir, "--cluster", t.name); err != nil {
		return err
	}
	token, err := t.asRoot(ctx, ``, "cluster invite --machines 3 -o value")
	if err != nil {
		return err
	}
	for _, m := range t.Others(first) {
		if err := start(m, "join", "--dir", m.DataDir, token); err != nil {
			return err
		}
		if _, err := m.WaitFor(regexp.MustCompile(`(joined)`)); err != nil {
			return err
		}
	}
	_, err = t.asRoot(ctx, `3 of 3 voters`, "cluster status")
	return err
}

// restoreAcrossRaise restores the keys of feature level 1 with newer tokens, of which one is
// suspended. Level 1 cannot store that.
func (t *upgradeTest) restoreAcrossRaise(ctx context.Context, backups string, at time.Time) error {
	secret, err := t.asRoot(ctx, ``, "token create --name newer --role root")
	if err != nil {
		return err
	}
	if _, err := t.asRoot(ctx, ``, "token create --name held --role root"); err != nil {
		return err
	}
	if _, err := t.asRoot(ctx, ``, "token suspend held"); err != nil {
		return err
	}
	if err := t.putAndBackUp(ctx, backups, "bad"); err != nil {
		return err
	}
	dir := filepath.Join(t.Dir, "restored-across-raise")
	restore := fmt.Sprintf("backup restore %s --at %s --newest-access --data-dir %s", backups, at.Format(time.RFC3339Nano), dir)
	if _, err := t.awaitOutput(ctx, `token "newer"`, restore); err != nil {
		return err
	}
	restored, err := t.Add()
	if err != nil {
		return err
	}
	restored.Program, restored.DataDir = t.Program, dir
	restored.Args = restored.ServeArgs("--dns-addr", "off")
	if err := restored.Start(); err != nil {
		return err
	}
	defer restored.Kill()
	root := " --endpoints " + restored.ClientAddr + " --token " + secret
	_, keyErr := t.awaitOutput(ctx, `^good$`, "get k"+root)
	_, tokenErr := t.awaitOutput(ctx, `held .*suspended`, "token ls"+root)
	return errors.Join(keyErr, tokenErr)
}

func (t *upgradeTest) putAndBackUp(ctx context.Context, backups, value string) error {
	if _, err := t.asRoot(ctx, `OK`, "put k "+value); err != nil {
		return err
	}
	_, err := t.awaitOutput(ctx, `"`+value+`"`, "backup dump "+backups)
	return err
}

// asRoot is awaitOutput with the profile of the first machine.
func (t *upgradeTest) asRoot(ctx context.Context, pattern, args string) (string, error) {
	return t.awaitOutput(ctx, pattern, args+" --profile "+t.Members[0].DataDir)
}

// awaitOutput repeats a command of the new program until it succeeds with output that matches the
// pattern. It returns the standard output.
func (t *upgradeTest) awaitOutput(ctx context.Context, pattern, args string) (string, error) {
	var out []byte
	err := cluster.Retry(ctx, timeout, func(context.Context) (err error) {
		var stderr strings.Builder
		cmd := exec.CommandContext(ctx, t.Program, strings.Fields(args)...)
		cmd.Env, cmd.Stderr = t.environment(), &stderr
		out, err = cmd.Output()
		if all := strings.TrimSpace(string(out) + stderr.String()); err != nil || !regexp.MustCompile(pattern).MatchString(all) {
			return fmt.Errorf("concord %s: got %v and %q, want output that matches %s", args, err, all, pattern)
		}
		return nil
	})
	return strings.TrimSpace(string(out)), err
}

// environment keeps commands away from the profiles of this machine, and from a fixed port.
func (t *upgradeTest) environment() []string {
	return append(os.Environ(), "CONCORD_PROFILE_DIR="+filepath.Join(t.Dir, "profiles"), "CONCORD_DNS_ADDR=off")
}
