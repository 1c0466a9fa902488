package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// bothWays matches the error that names the two ways to upgrade from an earlier release.
var bothWays = regexp.MustCompile(`upgrade all members to 0\.8\.0 first.* or stop all members`)

// testEarlierRelease checks that a rolling upgrade is refused, and that the upgrade works with all
// members stopped. One voter stays absent until the others serve.
func (t *upgradeTest) testEarlierRelease(ctx context.Context) error {
	if err := t.newCluster("stopped", 3); err != nil {
		return err
	}
	defer t.Close()
	n1, n2, absent := t.Members[0], t.Members[1], t.Members[2]
	if err := t.Launch(); err != nil {
		return err
	}
	if err := errors.Join(awaitWrite(ctx, t.released, n1, "old"), awaitKey(ctx, t.released, absent, "old")); err != nil {
		return err
	}
	if err := t.checkRefusal(ctx, absent); err != nil {
		return err
	}
	if err := t.Terminate(); err != nil {
		return err
	}
	n1.Program, n2.Program = t.Program, t.Program
	if err := errors.Join(n1.Start(), n2.Start()); err != nil {
		return err
	}
	if err := errors.Join(awaitKey(ctx, t.Program, n1, "old"), awaitWrite(ctx, t.Program, n2, "new"), t.checkLevel(ctx, "5")); err != nil {
		return err
	}
	if err := returnWithOldProgram(ctx, absent); err != nil {
		return err
	}
	absent.Program = t.Program
	if err := errors.Join(absent.Start(), awaitKey(ctx, t.Program, absent, "old"), awaitKey(ctx, t.Program, absent, "new")); err != nil {
		return err
	}
	fmt.Println("the stopped cluster was upgraded, and its absent voter has followed")
	return nil
}

// returnWithOldProgram starts a member that has missed the upgrade. Its program must stop because
// of the feature level, or follow the cluster if it supports that level.
func returnWithOldProgram(ctx context.Context, m *cluster.Member) error {
	if err := m.Start(); err != nil {
		return err
	}
	defer m.Kill()
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		if m.HasEnded() && strings.Contains(m.Output(), "level 5") {
			fmt.Println("the old program of the absent voter has stopped at the raise")
			return nil
		}
		if _, err := runAt(ctx, m.Program, m, "get", "new"); err != nil {
			return fmt.Errorf("%w\n%s", err, m.Output())
		}
		return nil
	})
}

// checkRefusal starts m with the new program while the other members run the released one. The
// start must fail and change no file, and the released program must work again.
func (t *upgradeTest) checkRefusal(ctx context.Context, m *cluster.Member) error {
	if err := m.Terminate(); err != nil {
		return err
	}
	before, err := checksums(m.DataDir)
	if err != nil {
		return err
	}
	m.Program = t.Program
	if err := m.Start(); err != nil {
		return err
	}
	if err := m.Wait(); err == nil || !bothWays.MatchString(m.Output()) {
		return fmt.Errorf("the new program has ended with %v, want a refusal that names both ways:\n%s", err, m.Output())
	}
	after, err := checksums(m.DataDir)
	if err != nil {
		return err
	}
	if !maps.Equal(before, after) {
		return fmt.Errorf("the refused start has changed the files from %v to %v", before, after)
	}
	fmt.Println("beside running members, the new program has refused to start, and has changed no file")
	m.Program = t.released
	return errors.Join(m.Start(), awaitKey(ctx, t.released, m, "old"))
}

// checksums returns a checksum of each file below dir, by path. It omits the lock file, which names
// the last process.
func checksums(dir string) (map[string]string, error) {
	sums := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Name() == "LOCK" {
			return err
		}
		data, err := os.ReadFile(path)
		sums[path] = fmt.Sprintf("%.4x", sha256.Sum256(data))
		return err
	})
	return sums, err
}

// awaitWrite puts a key whose value is its name.
func awaitWrite(ctx context.Context, program string, m *cluster.Member, key string) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		_, err := runAt(ctx, program, m, "put", key, key)
		return err
	})
}

// awaitKey waits until m returns a key of awaitWrite.
func awaitKey(ctx context.Context, program string, m *cluster.Member, key string) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		value, err := runAt(ctx, program, m, "get", key)
		if err == nil && value != key {
			return fmt.Errorf("%s returns %q for the key %s", m.Name, value, key)
		}
		return err
	})
}

// runAt runs a command of a program against one member.
func runAt(ctx context.Context, program string, m *cluster.Member, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, program, append(args, "--endpoints", m.ClientAddr)...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s at %s: %w: %s", filepath.Base(program), strings.Join(args, " "), m.Name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}
