package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestMain(m *testing.M) {
	if os.Getenv("RUN_EXAMPLE") != "" {
		main()
		return
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestManualShowsTheProgram(t *testing.T) {
	source, err := os.ReadFile("main.go")
	must(t, err)
	if lines := strings.Count(string(source), "\n"); lines > 30 {
		t.Errorf("the program has %d lines", lines)
	}
	_, code, _ := strings.Cut(string(source), "\n")
	for _, path := range []string{"../../README.md", "../../docs/guides/embedded-cluster.md"} {
		page, err := os.ReadFile(path)
		must(t, err)
		if !strings.Contains(string(page), code) {
			t.Errorf("%s differs from main.go", path)
		}
	}
}

// exampleCommand returns a command that runs one copy of the program.
func exampleCommand(t *testing.T, in cluster.Namespace, dir string, env ...string) *exec.Cmd {
	self, err := os.Executable()
	must(t, err)
	cmd := in.Command(self)
	cmd.Dir = dir
	cmd.Env = append(env, "RUN_EXAMPLE=1")
	return cmd
}

// TestThreeTerminals follows the guide: each copy has only its name and the secret.
func TestThreeTerminals(t *testing.T) {
	need.Long(t)
	need.Root(t)
	program := cluster.ConcordFor(t)
	machine, err := cluster.NewNamespace("terminals")
	must(t, err)
	t.Cleanup(func() { must(t, machine.Delete()) })
	dir := t.TempDir()
	run := func(args ...string) string {
		t.Helper()
		cmd := machine.Command(program, args...)
		cmd.Dir, cmd.Stderr = dir, t.Output()
		cmd.Env = []string{"HOME=" + dir, "CONCORD_PROFILE_DIR=" + dir}
		out, err := cmd.Output()
		must(t, err)
		return string(out)
	}
	run("secret", "cluster.secret")
	start := func(name string) *cluster.Process {
		p := cluster.StartFor(t, exampleCommand(t, machine, dir, "CONCORD_NAME="+name, "CONCORD_SECRET_FILE=cluster.secret"))
		t.Cleanup(p.Kill)
		_, err := p.WaitFor(regexp.MustCompile("member starts"))
		must(t, err)
		return p
	}
	await := func(copies ...*cluster.Process) {
		for _, p := range copies {
			_, err := p.WaitFor(regexp.MustCompile(`app\d is ready`))
			must(t, err)
		}
	}
	first := start("app2")
	await(first, start("app1"), start("app3"))
	first.Kill()
	await(start("app2")) // it must take the default port again
	poll.Until(t, "three working voters", func() bool { return strings.HasPrefix(run("cluster", "status"), "3 of 3 voters") })
	if members := run("cluster", "members"); strings.Count(members, " voter ") != 3 {
		t.Errorf("members:\n%s", members)
	}
	if token := run("cluster", "token", "create", "--name", "web", "--prefix", "web/", "--allow", "read"); !strings.HasPrefix(token, "sk_") {
		t.Errorf("the token is %q", token)
	}
	run("cluster", "token", "revoke", "web")
	if tokens := run("token", "ls"); strings.Contains(tokens, "web") {
		t.Errorf("tokens after the revocation:\n%s", tokens)
	}
}
