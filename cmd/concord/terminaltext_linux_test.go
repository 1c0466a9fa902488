package main

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
)

func TestForeignTextCannotControlTerminal(t *testing.T) {
	t.Parallel()
	const foreign = "\x1b[8m\u009b\u202ehidden"
	server := startSignalServer(t)
	for _, args := range []string{
		"ls NAME/", "ls NAME/ -o json", "get NAME/key", "get --prefix NAME/ --keys-only -o value", "del --prefix NAME/ --prev --yes",
		"put NAME/key 1 --prev", "wait NAME/key", "watch NAME/key --rev 1 --limit 1", "dump --prefix NAME/ -o jsonl",
		"elect NAME-leader --watch --limit 1", "elect NAME-leader --watch --limit 1 -o json", "cp --prefix NAME/ NAME-copy/ --dry-run",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, args)
			c.put(foreign)
			_, err := kv.Put(t.Context(), server.node, c.name+"/"+foreign, "1")
			c.check(err)
			leader, err := coord.NewElection(server.node, c.name+"-leader").Campaign(t.Context(), foreign)
			c.check(err)
			defer func() { c.check(leader.Release(t.Context())) }()
			c.useTerminal()
			c.start()
			c.awaitOutput("hidden")
			c.wantEnd(0)
			if output := c.output.Output(); strings.ContainsAny(output, "\x1b\u009b\u202e") {
				t.Errorf("output = %q; want no control codes", output)
			}
		})
	}
	t.Run("pipe", func(t *testing.T) {
		c := server.command(t, "ls NAME/ -o value")
		_, err := kv.Put(t.Context(), server.node, c.name+"/"+foreign, "1")
		c.check(err)
		c.start()
		c.awaitOutput(foreign + "\n")
	})
	t.Run("raw", func(t *testing.T) {
		c := server.command(t, "get NAME/key -o raw")
		c.put(foreign)
		c.useTerminal()
		c.start()
		c.awaitOutput(foreign)
	})
}

func TestProgramWritesToTerminalItself(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for _, args := range []string{
		"lock NAME-lock -- sh job", "run --prefix NAME/ -- sh job", "watch NAME/key --rev 1 --limit 1 --exec $VISUAL",
		"template job rendered --once --reload $VISUAL", "edit NAME/key",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, args)
			c.writeFile("job", `test -t 1 && test -t 2 && printf '\033[1mbold\n'`)
			c.put("1")
			c.useTerminal()
			c.start()
			c.awaitOutput("\x1b[1mbold")
			c.wantEnd(0)
		})
	}
}
