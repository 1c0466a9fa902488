package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// openFiles checks that the new version of Concord can read the files of the old release, such as
// data directories and backups.
func (t *upgradeTest) openFiles(ctx context.Context) error {
	addr, release, err := loopback.Reserve()
	if err != nil {
		return err
	}
	defer release()
	peer, release, err := loopback.Reserve()
	if err != nil {
		return err
	}
	defer release()
	type session struct{ program, start, commands string }
	serve, at := "serve --client-addr "+addr+" --data-dir ", " --endpoints "+addr
	machine := "init machine --start --host 127.0.0.1 --data-dir secure --client-addr " + addr + " --peer-addr " + peer
	const profile = " --profile ./machine"
	sessions := []session{
		{t.released, serve + "plain", "put k v" + at + ";backup create file.backup" + at},
		{t.Program, serve + "plain", "get k" + at + ";backup restore file.backup --data-dir from-file"},
		{t.Program, serve + "from-file", "get k" + at},
		{t.released, serve + "from-file --backup-to scheduled", "backup verify scheduled"},
		{t.Program, serve + "plain", "get k" + at + ";backup restore scheduled --data-dir from-schedule"},
		{t.Program, serve + "from-schedule", "get k" + at},
		{t.released, machine, "put k v" + profile},
		{t.Program, machine, "get k" + profile + ";history k" + profile + ";cluster invite" + profile},
	}
	for _, s := range sessions {
		if err := t.withMember(ctx, s.program, s.start, strings.Split(s.commands, ";")); err != nil {
			return err
		}
	}
	fmt.Println("the new program has opened the files of the released program")
	return nil
}

// withMember runs concord commands in order against a temporary member, and retries each one until
// it succeeds. The parameter start holds the member's command-line arguments.
func (t *upgradeTest) withMember(ctx context.Context, program, start string, commands []string) (err error) {
	command := func(args string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, program, strings.Fields(args)...)
		cmd.Dir = t.Dir
		cmd.Env = t.environment()
		if strings.HasPrefix(args, "init ") {
			cmd.Env = append(cmd.Env, "CONCORD_NO_MULTICAST=true")
		}
		return cmd
	}
	member, err := cluster.Start(command(start), filepath.Join(t.Dir, "files.log"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, member.Terminate()) }()
	for _, args := range commands {
		err := cluster.Retry(ctx, timeout, func(context.Context) error {
			if out, err := command(args).CombinedOutput(); err != nil || strings.HasPrefix(args, "get ") && strings.TrimSpace(string(out)) != "v" {
				return fmt.Errorf("%s %s, after %s: %v: %s", filepath.Base(program), args, start, err, out)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
