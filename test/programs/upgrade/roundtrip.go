package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// damageLine matches a line of a log in which a member reports damaged, lost or different data.
var damageLine = regexp.MustCompile(`(?m)^.*level=(WARN|ERROR).*(damaged|were lost|lost entries|data mismatch|renam).*$`)

// roundTrip upgrades three members, downgrades them to the released version, and upgrades them
// again. In each direction, some members stop cleanly and some are killed. Neither version may
// report the files of the other version as damaged.
func (t *upgradeTest) roundTrip(ctx context.Context) error {
	ids, err := t.memberIDs(ctx)
	if err != nil {
		return err
	}
	kill := false
	for _, program := range []string{t.Program, t.released, t.Program} {
		for _, m := range t.Members {
			if err := t.checkAndReplace(ctx, m, program, kill); err != nil {
				return err
			}
			kill = !kill
		}
		if err := t.checkStatus(ctx, "all members run "+filepath.Base(program)); err != nil {
			return err
		}
		if err := t.checkUndamaged(ctx, ids); err != nil {
			return err
		}
	}
	return nil
}

// checkAndReplace stops a member, and runs 'concord check' of both Concord versions on its data
// directory. It then restarts the member with the given executable.
func (t *upgradeTest) checkAndReplace(ctx context.Context, m *cluster.Member, program string, kill bool) error {
	if err := t.awaitAdvice(ctx, m); err != nil {
		return err
	}
	if kill {
		m.Kill()
	} else if err := m.Terminate(); err != nil {
		return err
	}
	for _, checker := range []string{t.Program, t.released} {
		if out, err := exec.CommandContext(ctx, checker, "check", m.DataDir).CombinedOutput(); err != nil {
			return fmt.Errorf("%s check, after %s has run %s (killed: %v): %w:\n%s",
				filepath.Base(checker), m.Name, filepath.Base(m.Program), kill, err, out)
		}
	}
	m.Program = program
	return m.Start()
}

// checkUndamaged checks that no member has treated its data as damaged. The argument ids contains
// the member IDs, which must not have changed.
func (t *upgradeTest) checkUndamaged(ctx context.Context, ids map[string]string) error {
	now, err := t.memberIDs(ctx)
	if err != nil {
		return err
	}
	if !maps.Equal(now, ids) {
		return fmt.Errorf("the members are %v, want %v", now, ids)
	}
	for _, m := range t.Members {
		dir := m.DataDir
		for _, pattern := range []string{dir + ".aside*", filepath.Join(dir, "aside*")} {
			if renamed, _ := filepath.Glob(pattern); len(renamed) > 0 { // the pattern is valid
				return fmt.Errorf("%s has renamed its data to %s", m.Name, renamed[0])
			}
		}
		log, err := os.ReadFile(m.LogFile)
		if err != nil {
			return err
		}
		if line := damageLine.Find(log); line != nil {
			return fmt.Errorf("%s has reported damage: %s", m.Name, line)
		}
	}
	return nil
}

// memberIDs returns the IDs of the members by name.
func (t *upgradeTest) memberIDs(ctx context.Context) (map[string]string, error) {
	out, err := t.concord(ctx, "", "cluster status -o json")
	if err != nil {
		return nil, err
	}
	var status struct{ Members []struct{ Name, ID string } }
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return nil, err
	}
	ids := map[string]string{}
	for _, m := range status.Members {
		if m.ID == "" || ids[m.Name] != "" {
			return nil, fmt.Errorf("the status has not exactly one ID for %s:\n%s", m.Name, out)
		}
		ids[m.Name] = m.ID
	}
	return ids, nil
}
