package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// The values of the key "sample". They have the same length.
const rightValue, wrongValue = "right-value", "wrong-value"

var (
	// quarantineError matches the errors of a quarantined member of either version.
	quarantineError = regexp.MustCompile(`quarantined|differs|has not matched`)
	// pauseNote matches the status of a cluster whose third member is paused.
	pauseNote = regexp.MustCompile(`the memory limit of n3 is reached, so it does not work`)
)

// testSickMembers changes the version of two clusters whose third member does not work. No clients
// write meanwhile, because such a cluster does not survive the restart of another voter.
func (t *upgradeTest) testSickMembers(ctx context.Context) error {
	programs := []string{t.released, t.released, t.released}
	if err := t.withIdleCluster(ctx, "quarantine", programs, t.keepQuarantine); err != nil {
		return err
	}
	return t.withIdleCluster(ctx, "pause", programs, t.keepPause)
}

// keepQuarantine checks that no version serves the wrong data of a quarantined member, and that
// --rejoin repairs it afterwards.
func (t *upgradeTest) keepQuarantine(ctx context.Context) error {
	sick := t.Members[2]
	if err := t.writeSample(ctx, sick); err != nil {
		return err
	}
	sick.Kill() // without a snapshot, so that the next start applies the changed entry
	if err := errors.Join(falsifySample(sick.DataDir), sick.Start()); err != nil {
		return err
	}
	if err := t.awaitStatus(ctx, regexp.MustCompile(`n3 is quarantined`)); err != nil {
		return err
	}
	if err := t.changeVersions(ctx, func() error { return t.checkQuarantined(ctx, sick) }); err != nil {
		return err
	}
	if err := restart(sick, t.Program, "--rejoin"); err != nil {
		return err
	}
	return errors.Join(t.awaitSample(ctx, sick), t.checkStatus(ctx, "the quarantined member has rejoined"))
}

// checkQuarantined waits until m refuses a read because of its quarantine. No read may succeed
// before that.
func (t *upgradeTest) checkQuarantined(ctx context.Context, m *cluster.Member) error {
	var served error
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		out, err := t.readSample(ctx, m, "eventual")
		if err == nil {
			served = fmt.Errorf("the quarantined member has returned %q", out)
			return nil
		}
		if !quarantineError.MatchString(out) {
			return errors.New(out)
		}
		if saved, err := memberfile.Load(vfs.OS(), m.DataDir); !saved.MayHave(memberfile.WrongData) {
			return errors.Join(err, errors.New("the quarantine is not saved"))
		}
		return nil
	})
	return errors.Join(served, err)
}

// keepPause checks that a member without enough memory keeps running with each version, and catches
// up with its old ID when it gets more.
func (t *upgradeTest) keepPause(ctx context.Context) error {
	sick := t.Members[2]
	ids, err := t.memberIDs(ctx)
	if err != nil {
		return err
	}
	unlimited := sick.Args
	if err := restart(sick, t.released, "--memory-limit", "128MiB"); err != nil {
		return err
	}
	if err := t.writeSample(ctx, sick); err != nil {
		return err
	}
	for i := range 40 {
		if err := t.awaitPut(ctx, fmt.Sprint("large/", i), strings.Repeat("x", 4<<20)); err != nil {
			return err
		}
	}
	isPaused := func() error { return t.awaitStatus(ctx, pauseNote) }
	if err := isPaused(); err != nil {
		return err
	}
	if err := t.changeVersions(ctx, isPaused); err != nil {
		return err
	}
	sick.Args = unlimited
	if err := restart(sick, t.Program); err != nil {
		return err
	}
	return errors.Join(t.awaitSample(ctx, sick), t.checkStatus(ctx, "the paused member has caught up"), t.checkUndamaged(ctx, ids))
}

// changeVersions upgrades, downgrades and upgrades all members. After each restart, check must
// pass, and the cluster must accept a write.
func (t *upgradeTest) changeVersions(ctx context.Context, check func() error) error {
	for _, program := range []string{t.Program, t.released, t.Program} {
		for _, m := range t.Members {
			if err := restart(m, program); err != nil {
				return err
			}
			if err := errors.Join(check(), t.awaitPut(ctx, "restarted", m.Name)); err != nil {
				return fmt.Errorf("%s, after %s has started with %s: %w", t.name, m.Name, filepath.Base(program), err)
			}
			for _, healthy := range t.Members[:2] {
				if err := t.awaitSample(ctx, healthy); err != nil {
					return err
				}
			}
		}
		fmt.Printf("the %s continues with %s\n", t.name, filepath.Base(program))
	}
	return nil
}

func restart(m *cluster.Member, program string, moreArgs ...string) error {
	if err := m.Terminate(); err != nil {
		return err
	}
	m.Program = program
	m.Args = append(m.Args, moreArgs...)
	return m.Start()
}

func (t *upgradeTest) awaitPut(ctx context.Context, key, value string) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		_, err := t.concord(ctx, value, "put "+key+" -")
		return err
	})
}

func (t *upgradeTest) awaitStatus(ctx context.Context, want *regexp.Regexp) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		out, err := exec.CommandContext(ctx, t.Program, "cluster", "status", "--endpoints", t.Members[0].ClientAddr).CombinedOutput()
		if !want.Match(out) {
			return errors.Join(err, fmt.Errorf("the status does not match %q:\n%s", want, out))
		}
		return nil
	})
}

// writeSample writes the key "sample", and waits until m has it.
func (t *upgradeTest) writeSample(ctx context.Context, m *cluster.Member) error {
	if err := t.awaitPut(ctx, "sample", rightValue); err != nil {
		return err
	}
	return t.awaitSample(ctx, m)
}

func (t *upgradeTest) readSample(ctx context.Context, m *cluster.Member, consistency string) (string, error) {
	get := exec.CommandContext(ctx, t.Program, "get", "sample", "--consistency", consistency, "--endpoints", m.ClientAddr, "--timeout", "1s")
	out, err := get.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (t *upgradeTest) awaitSample(ctx context.Context, m *cluster.Member) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		if out, err := t.readSample(ctx, m, "strong"); out != rightValue {
			return errors.Join(err, fmt.Errorf("%s returns %q, want %q", m.Name, out, rightValue))
		}
		return nil
	})
}

// falsifySample changes the value of the key "sample" in the log of a stopped member. All checksums
// remain valid.
func falsifySample(dir string) (err error) {
	log, err := wal.Open(vfs.OS(), filepath.Join(dir, "wal"), wal.Options{Synchronous: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	entries, err := log.Entries(log.FirstIndex(), log.LastIndex()+1, math.MaxInt32)
	if err != nil {
		return err
	}
	for i, e := range entries {
		if bytes.Contains(e.Data, []byte(rightValue)) {
			entries[i].Data = bytes.ReplaceAll(e.Data, []byte(rightValue), []byte(wrongValue))
			return log.Append(wal.Batch{Entries: entries[i:]})
		}
	}
	return errors.New("the log does not contain the sample")
}
