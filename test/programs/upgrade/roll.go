package main

import (
	"context"
	"encoding/json"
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

// advice is the upgrade section in the JSON output of 'concord cluster status'.
type advice struct {
	learners   map[string]bool
	CanReplace bool `json:"can_replace"`
	Reason     string
	Reversible bool
}

// roll upgrades three members from the released version one at a time, and tests downgrades.
func (t *upgradeTest) roll(ctx context.Context) error {
	before, err := t.advice(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("before the upgrade, the new program reports reversible: %v\n", before.Reversible)
	n1, n2, n3 := t.Members[0], t.Members[1], t.Members[2]
	// Upgrade n1 and n2, downgrade n1, and then upgrade n1 and n3. The downgrade is possible
	// because one member, n3, still runs the old version.
	for _, step := range []struct {
		program string
		members []*cluster.Member
	}{{t.Program, []*cluster.Member{n1, n2}}, {t.released, []*cluster.Member{n1}}, {t.Program, []*cluster.Member{n1, n3}}} {
		if err := t.replace(ctx, step.program, step.members...); err != nil {
			return err
		}
	}
	if err := t.checkStatus(ctx, "all members run the new program"); err != nil {
		return err
	}
	if err := t.writeAllFormats(ctx); err != nil {
		return err
	}
	if !before.Reversible {
		return errors.New("the status reports that the upgrade cannot be undone")
	}
	want, err := t.readAllFormats(ctx)
	if err != nil {
		return err
	}
	if err := t.addReleasedMember(); err != nil {
		return err
	}
	if err := t.checkStatus(ctx, "a released member joined the upgraded cluster"); err != nil {
		return err
	}
	if err := t.replace(ctx, t.released, n1, n2, n3); err != nil {
		return err
	}
	if err := t.checkStatus(ctx, "all members run the released program again"); err != nil {
		return err
	}
	got, err := t.readAllFormats(ctx)
	if err == nil && got != want {
		err = fmt.Errorf("the downgrade changed the stored data; got:\n%s\nwant:\n%s", got, want)
	}
	return err
}

// replace performs a rolling restart with the given binary. It stops each member as soon as
// 'concord cluster status' reports that this is safe.
func (t *upgradeTest) replace(ctx context.Context, program string, members ...*cluster.Member) error {
	for _, m := range members {
		waited, err := t.stopWhenAdvised(ctx, m)
		if err != nil {
			return err
		}
		m.Program = program
		if err := m.Start(); err != nil {
			return err
		}
		fmt.Printf("%s starts with %s; the status permitted this after %v\n", m.Name, filepath.Base(program), waited.Round(time.Millisecond))
	}
	return nil
}

// awaitAdvice waits until the cluster status says that a member can be replaced (the field
// can_replace).
func (t *upgradeTest) awaitAdvice(ctx context.Context, m *cluster.Member) error {
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		a, err := t.advice(ctx)
		if err == nil && !a.CanReplace {
			return errors.New(a.Reason)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("wait until %s can be replaced: %w", m.Name, err)
	}
	return nil
}

// stopWhenAdvised stops a member as soon as the cluster status says that this is safe.
func (t *upgradeTest) stopWhenAdvised(ctx context.Context, m *cluster.Member) (waited time.Duration, err error) {
	start := time.Now()
	if err := t.awaitAdvice(ctx, m); err != nil {
		return 0, err
	}
	waited = time.Since(start)
	if err := m.Terminate(); err != nil {
		return 0, err
	}
	// While a voter is down, the cluster status must advise against stopping a second member.
	a, err := t.advice(ctx)
	if err == nil && !a.learners[m.Name] && (a.CanReplace || a.Reason != m.Name+" does not respond") {
		err = fmt.Errorf("while %s is stopped, the upgrade status is %+v; want CanReplace false because this member does not respond", m.Name, a)
	}
	return waited, err
}

// advice returns the upgrade section of the cluster status. It retries until there is a leader.
func (t *upgradeTest) advice(ctx context.Context) (advice, error) {
	var status struct {
		Upgrade advice
		Members []struct {
			Name    string
			Learner bool
		}
	}
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		out, err := t.concord(ctx, "", "cluster status -o json")
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(out), &status)
	})
	status.Upgrade.learners = map[string]bool{}
	for _, m := range status.Members {
		status.Upgrade.learners[m.Name] = m.Learner
	}
	return status.Upgrade, err
}

// concord runs a client command of the new binary against all running members.
func (t *upgradeTest) concord(ctx context.Context, input, args string) (string, error) {
	var endpoints []string
	for _, m := range t.Members {
		if m.Process != nil {
			endpoints = append(endpoints, m.ClientAddr)
		}
	}
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, t.Program, append(strings.Fields(args), "--timeout", timeout.String())...)
	cmd.Env, cmd.Stdin, cmd.Stderr = append(os.Environ(), "CONCORD_ENDPOINTS="+strings.Join(endpoints, ",")), strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("concord %s: %w: %s%s", args, err, out, &stderr)
	}
	return string(out), nil
}

// writeAllFormats writes sample leases, users, tokens, settings and large values. It does this
// before and after a snapshot, so that both the snapshot and the Raft log contain each kind of
// data.
func (t *upgradeTest) writeAllFormats(ctx context.Context) error {
	large := strings.Repeat("large value ", 3<<20/12)
	write := func(name string) error {
		lease, err := t.concord(ctx, "", "lease grant 1h -o value")
		if err != nil {
			return err
		}
		for _, c := range [][2]string{
			{"", "put state/NAME/leased 1 --lease " + lease}, {"", "put state/NAME/ttl 1 --ttl 1h"}, {large, "put large/NAME -"},
			{"a long password", "user add NAME"}, {"", "role add NAME"}, {"", "role grant NAME read --prefix state/"}, {"", "user grant NAME NAME"},
			{"", "token create --name NAME --prefix state/ --allow read"}, {"", "cluster autopilot --dead-after 10m"},
		} {
			if _, err := t.concord(ctx, c[0], strings.ReplaceAll(c[1], "NAME", name)); err != nil {
				return err
			}
		}
		return nil
	}
	if err := write("snapshot"); err != nil {
		return err
	}
	old := t.snapshots()
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		for i, newest := range t.snapshots() {
			if newest == old[i] {
				_, err := t.concord(ctx, large, "put large/fill -")
				return errors.Join(err, fmt.Errorf("member %s has not written a new snapshot", t.Members[i].Name))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return write("log")
}

// snapshots returns the names of the snapshot files of each member.
func (t *upgradeTest) snapshots() (files []string) {
	for _, m := range t.Members {
		names, _ := filepath.Glob(filepath.Join(m.DataDir, "snap", "*.snap")) // the pattern is valid
		files = append(files, strings.Join(names, " "))
	}
	return files
}

// readAllFormats reads the data that the method writeAllFormats has written, and returns it as
// text.
func (t *upgradeTest) readAllFormats(ctx context.Context) (string, error) {
	var state strings.Builder
	for _, args := range []string{"get --prefix state/", "du large/", "lease ls -o value", "user ls", "role ls", "token ls"} {
		out, err := t.concord(ctx, "", args)
		if err != nil {
			return "", err
		}
		state.WriteString(args + ":\n" + out)
	}
	// Remove durations and column padding, because remaining TTLs and ages change over time.
	return regexp.MustCompile(` +([0-9.]+m?[ms])+\b *| +`).ReplaceAllString(state.String(), " "), nil
}
