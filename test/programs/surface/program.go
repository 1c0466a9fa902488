package main

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// program is a concord executable whose command line is being inspected. Its methods never start a
// server or connect to one.
type program struct {
	path string
	dir  string // working directory
}

// run returns the output of the program, which receives only the environment variables in env.
func (p program) run(ctx context.Context, env []string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.path, args...)
	cmd.Dir, cmd.Env = p.dir, append([]string{"HOME=" + p.dir}, env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// parse tests whether a command accepts a flag, by running "COMMAND --help FLAG". The flag comes
// last, so that it cannot consume --help as its value.
func (p program) parse(ctx context.Context, path []string, flag string) (string, error) {
	exit := "--help"
	if slices.Equal(path, []string{"etcd"}) {
		exit = "--version" // package flag stops parsing at --help
	}
	return p.run(ctx, nil, append(slices.Clone(path), exit, flag)...)
}

// samples contains an example value for each flag type. The first value that a flag accepts reveals
// its type. The order matters: "text" must precede "7", because a string flag accepts both.
var samples = []struct{ typ, value string }{
	{"string", "text"}, {"int", "7"}, {"duration", "3s"}, {"urls", "http://127.0.0.1:7"},
}

// probeType finds out the type of a flag by passing sample values to the command. It returns "" if
// the command accepts none of them.
func (p program) probeType(ctx context.Context, path []string, flag string) string {
	switch out, err := p.parse(ctx, path, flag); {
	case err == nil:
		return "bool"
	case !strings.Contains(out, "needs an argument"):
		return ""
	}
	for _, s := range samples {
		if _, err := p.parse(ctx, path, flag+"="+s.value); err == nil {
			return s.typ
		}
	}
	return ""
}

// loadSettings runs 'concord serve' with a settings file and environment variables, and returns its
// error message. It passes an invalid flag, so that the command exits after it has read its
// settings.
func (p program) loadSettings(ctx context.Context, env []string, file string) string {
	out, _ := p.run(ctx, env, "serve", "--config", file, "--log-format=invalid", "--client-addr=127.0.0.1:0", "--data-dir=data")
	return out
}

// etcdTypes returns the value type of each given flag of 'concord etcd'. It finds the types by
// trying sample values; see probeType.
func (p program) etcdTypes(ctx context.Context, flags []string) []string {
	types := make([]string, len(flags))
	var group errgroup.Group
	group.SetLimit(8)
	for i, flag := range flags {
		group.Go(func() error {
			types[i] = p.probeType(ctx, []string{"etcd"}, flag)
			return nil
		})
	}
	_ = group.Wait() // no function fails
	return types
}
