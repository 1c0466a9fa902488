// Command upgrade tests the upgrade to the version in the current directory. It builds the released
// programs from the history of git.
//
// From the previous release, it replaces members one after the other while clients write, and stops
// each as soon as 'concord cluster status' permits that. It also returns to the released version,
// during the upgrade and after it. No write may fail, and each member must return every write. It
// does this at the feature levels 1 and 5, with 'concord etcd', with kills, with an absent voter,
// and while a member is quarantined or paused at its memory limit.
//
// Beside members of an earlier release, the new program must refuse to start. It must work after
// all of them have stopped.
//
//	go -C test/programs run ./upgrade -release d6a10fdc -earlier 97e1580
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
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait for the cluster.
const timeout = time.Minute

// upgradeTest contains the state of the upgrade test. Each member of its cluster runs either the
// old or the new version of Concord.
type upgradeTest struct {
	cluster.Workspace // contains the new program
	released          string
	name              string   // of the current cluster
	flags             []string // with which its members form it
	*cluster.Cluster           // the current cluster
}

func main() {
	var t upgradeTest
	t.AddFlags()
	release := flag.String("release", "", "commit of the previous release")
	earlier := flag.String("earlier", "", "commits of earlier releases, separated by commas")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := t.run(ctx, *release, *earlier); err != nil {
		fmt.Fprintln(os.Stderr, "upgrade:", err)
		os.Exit(1)
	}
}

func (t *upgradeTest) run(ctx context.Context, release, earlier string) error {
	if release == "" && earlier == "" {
		return errors.New("specify -release or -earlier")
	}
	if err := t.Prepare(ctx); err != nil {
		return err
	}
	if release != "" {
		if err := t.from(ctx, release, (*upgradeTest).testPreviousRelease); err != nil {
			return err
		}
	}
	for commit := range strings.FieldsFuncSeq(earlier, func(r rune) bool { return r == ',' }) {
		if err := t.from(ctx, commit, (*upgradeTest).testEarlierRelease); err != nil {
			return err
		}
	}
	return t.Remove()
}

// from builds a released commit, and runs a test with it in a directory of its own.
func (t *upgradeTest) from(ctx context.Context, commit string, test func(*upgradeTest, context.Context) error) error {
	fmt.Println("upgrade from", commit)
	one := *t
	one.Dir = filepath.Join(t.Dir, commit)
	if err := os.Mkdir(one.Dir, 0o700); err != nil {
		return err
	}
	one.released = filepath.Join(one.Dir, "concord-released")
	if err := cluster.BuildCommit(ctx, commit, filepath.Join(one.Dir, "released-source"), one.released); err != nil {
		return err
	}
	if err := test(&one, ctx); err != nil {
		return fmt.Errorf("%w (data and logs are in %s)", err, one.Dir)
	}
	return nil
}

func (t *upgradeTest) testPreviousRelease(ctx context.Context) error {
	secret, err := exec.CommandContext(ctx, t.released, "secret").Output()
	if err != nil {
		return fmt.Errorf("cannot create a cluster secret: %w", err)
	}
	if err := os.WriteFile(filepath.Join(t.Dir, "secret"), secret, 0o600); err != nil {
		return err
	}
	if err := t.testSickMembers(ctx); err != nil {
		return err
	}
	if err := t.openFiles(ctx); err != nil {
		return err
	}
	if err := t.withCluster(ctx, "rolling", []string{t.released, t.released, t.released}, t.roll); err != nil {
		return err
	}
	if err := t.withCluster(ctx, "history", []string{t.released, t.released, t.released}, t.keepHistory); err != nil {
		return err
	}
	if err := t.testLevels(ctx); err != nil {
		return err
	}
	return t.withCluster(ctx, "mixed", []string{t.released, t.Program, t.released}, func(ctx context.Context) error {
		if err := t.addReleasedMember(); err != nil {
			return err
		}
		return t.checkStatus(ctx, "a released member joined the cluster of both versions")
	})
}

// newCluster configures members of the released program with a fixed list of peers. The caller
// starts them, and calls Close.
func (t *upgradeTest) newCluster(name string, size int) (err error) {
	t.name = name
	dir := filepath.Join(t.Dir, "cluster-"+name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	t.Cluster, err = cluster.New(cluster.Config{Program: t.released, Dir: dir, Size: size, Flags: t.flags})
	return err
}

// withIdleCluster forms a cluster with one member for each of the given executables. It then calls
// the given function.
func (t *upgradeTest) withIdleCluster(ctx context.Context, name string, programs []string, steps func(context.Context) error) error {
	if err := t.newCluster(name, len(programs)); err != nil {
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
	w, err := startWriter(ctx, t.Members)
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
	m.Args = append(m.Args, t.flags...)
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
