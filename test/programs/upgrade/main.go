// Command upgrade tests a rolling upgrade from each released version of Concord to the version
// in the current directory. It builds the released version from the history of git.
//
// The program replaces three released members one after the other while clients write. It stops a
// member as soon as 'concord cluster status' reports that the next member can be replaced. It
// downgrades to the released version during the upgrade, and also afterwards if the status reports
// that this is possible. No write may fail, and each member must return every write. A second test
// enables history after the upgrade. A third test forms a new cluster from members of both
// versions, and a fourth opens backups and profiles. For version 0.4.0 and later, the second test
// upgrades, downgrades and upgrades again instead, with clean stops and kills.
//
// From version 0.5.0 and later, it also upgrades and downgrades while one member is quarantined or
// paused at its memory limit.
//
//	go -C test/programs run ./upgrade
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait for the cluster.
const timeout = time.Minute

// These lists name the old releases, so that each new release gets all tests.
var (
	beforeVersion4 = []string{"97e1580", "a1e7b4b0", "0d2ee2be", "44bcdec4"}
	beforeVersion5 = slices.Concat(beforeVersion4, []string{"bdbc6257"})
)

// upgradeTest contains the state of the upgrade test. Each member of its cluster runs either the
// old or the new version of Concord.
type upgradeTest struct {
	cluster.Workspace // contains the new program
	released          string
	hasHistory        bool   // the released program has feature level 2
	withRoundTrip     bool   // the released program is version 0.4.0 or later
	withSick          bool   // the released program is version 0.5.0 or later
	name              string // of the current cluster
	*cluster.Cluster         // the current cluster
}

func main() {
	var t upgradeTest
	t.AddFlags()
	release := flag.String("release", "*", "released commit, or a pattern for the commits in surface/released")
	flag.StringVar(&t.released, "released-binary", "", "program of the released version (default: build it from the commit)")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := t.run(ctx, *release); err != nil {
		fmt.Fprintln(os.Stderr, "upgrade:", err)
		os.Exit(1)
	}
}

func (t *upgradeTest) run(ctx context.Context, release string) error {
	if err := t.Prepare(ctx); err != nil {
		return err
	}
	lists, _ := filepath.Glob("test/programs/surface/released/" + release + ".txt")
	if len(lists) == 0 || len(lists) > 1 && t.released != "" {
		return fmt.Errorf("-release %s matches %d commits in test/programs/surface/released", release, len(lists))
	}
	for _, list := range lists {
		commit := strings.TrimSuffix(filepath.Base(list), ".txt")
		fmt.Println("upgrade from", commit)
		one := *t
		one.Dir = filepath.Join(t.Dir, commit)
		if err := os.Mkdir(one.Dir, 0o700); err != nil {
			return err
		}
		if one.released == "" {
			one.released = filepath.Join(one.Dir, "concord-released")
			if err := cluster.BuildCommit(ctx, commit, filepath.Join(one.Dir, "released-source"), one.released); err != nil {
				return err
			}
		}
		surface, err := os.ReadFile(list)
		if err != nil {
			return err
		}
		one.withRoundTrip = !slices.Contains(beforeVersion4, commit)
		one.withSick = !slices.Contains(beforeVersion5, commit)
		one.hasHistory = strings.Contains(string(surface), "\ncommand concord undo\n")
		if err := one.test(ctx); err != nil {
			return fmt.Errorf("%w (data and logs are in %s)", err, one.Dir)
		}
	}
	return t.Remove()
}

func (t *upgradeTest) test(ctx context.Context) error {
	secret, err := exec.CommandContext(ctx, t.released, "secret").Output()
	if err != nil {
		return fmt.Errorf("cannot create a cluster secret: %w", err)
	}
	if err := os.WriteFile(filepath.Join(t.Dir, "secret"), secret, 0o600); err != nil {
		return err
	}
	if t.withSick {
		if err := t.testSickMembers(ctx); err != nil {
			return err
		}
	}
	if err := t.openFiles(ctx); err != nil {
		return err
	}
	if err := t.withCluster(ctx, "rolling", []string{t.released, t.released, t.released}, t.roll); err != nil {
		return err
	}
	history := t.enableHistory
	if t.hasHistory {
		history = t.keepHistory
	}
	if err := t.withCluster(ctx, "history", []string{t.released, t.released, t.released}, history); err != nil {
		return err
	}
	return t.withCluster(ctx, "mixed", []string{t.released, t.Program, t.released}, func(ctx context.Context) error {
		if err := t.addReleasedMember(); err != nil {
			return err
		}
		return t.checkStatus(ctx, "a released member joined the cluster of both versions")
	})
}

// withIdleCluster forms a cluster with one member for each of the given executables. It then calls
// the given function.
func (t *upgradeTest) withIdleCluster(ctx context.Context, name string, programs []string, steps func(context.Context) error) (err error) {
	t.name = name
	dir := filepath.Join(t.Dir, "cluster-"+name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	t.Cluster, err = cluster.New(cluster.Config{Program: t.released, Dir: dir, Size: len(programs)})
	if err != nil {
		return err
	}
	defer t.Close()
	for i, m := range t.Members {
		m.Program = programs[i]
		if err := t.join(m); err != nil {
			return err
		}
	}
	if err := t.checkStatus(ctx, "formed the cluster "+name); err != nil {
		return err
	}
	return steps(ctx)
}

// withCluster is like withIdleCluster, but clients write during the steps.
func (t *upgradeTest) withCluster(ctx context.Context, name string, programs []string, steps func(context.Context) error) error {
	return t.withIdleCluster(ctx, name, programs, func(ctx context.Context) error { return t.whileWriting(ctx, steps) })
}

func (t *upgradeTest) whileWriting(ctx context.Context, steps func(context.Context) error) error {
	var pause time.Duration
	if t.withRoundTrip {
		pause = writePause
	}
	w, err := startWriter(ctx, t.Members, pause)
	if err != nil {
		return err
	}
	defer w.stop()
	if err := steps(ctx); err != nil {
		return err
	}
	w.stop()
	return w.check(ctx, t.Members)
}

// addReleasedMember starts one more member, which runs the released program.
func (t *upgradeTest) addReleasedMember() error {
	m, err := t.Add()
	if err != nil {
		return err
	}
	m.PeerAddr = "127.0.0.1:0"
	return t.join(m)
}

// join starts a new member, which finds the cluster through the first three members.
func (t *upgradeTest) join(m *cluster.Member) error {
	m.Args = m.ServeArgs("--cluster", t.name, "--secret-file", filepath.Join(t.Dir, "secret"),
		"--peer-addr", m.PeerAddr, "--gossip-addr", "127.0.0.1:0", "--no-multicast")
	for _, addr := range t.PeerAddrs()[:3] {
		m.Args = append(m.Args, "--join", addr)
	}
	return m.Start()
}

// checkStatus waits until 'concord cluster status' shows all members as running. It tests the old
// and the new binary against each member.
func (t *upgradeTest) checkStatus(ctx context.Context, step string) error {
	start := time.Now()
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		for _, program := range []string{t.released, t.Program} {
			for _, m := range t.Members {
				out, err := exec.CommandContext(ctx, program, "cluster", "status", "--endpoints", m.ClientAddr).CombinedOutput()
				if err := errors.Join(err, t.checkOutput(string(out))); err != nil {
					return fmt.Errorf("%s cluster status --endpoints %s (%s): %w:\n%s", filepath.Base(program), m.ClientAddr, m.Name, err, out)
				}
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%s: %w", step, err)
	}
	fmt.Printf("%s: both versions show all %d members after %v\n", step, len(t.Members), time.Since(start).Round(time.Millisecond))
	return nil
}

// checkOutput checks that the output of 'concord cluster status' shows 3 of 3 voters and each
// member.
func (t *upgradeTest) checkOutput(out string) error {
	if !regexp.MustCompile(`^3 of 3 voters`).MatchString(out) {
		return errors.New("first line of the cluster status does not report 3 of 3 voters")
	}
	for _, m := range t.Members {
		if !regexp.MustCompile(`(?m)^` + m.Name + ` +(leader|follower|learner) `).MatchString(out) {
			return fmt.Errorf("no line describes %s", m.Name)
		}
	}
	return nil
}
