package main

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestForeignTextCannotControlTerminal(t *testing.T) {
	t.Parallel()
	const foreign = "\x1b[8m\u009b\u202ehidden"
	server := startSignalServer(t)
	for _, args := range []string{
		"ls NAME/", "ls NAME/ -o json", "get NAME/key", "get --prefix NAME/ --keys-only -o value", "del --prefix NAME/ --prev --yes",
		"put NAME/key 1 --prev", "wait NAME/key", "watch NAME/key --rev 1 --limit 1", "dump --prefix NAME/ -o jsonl",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, args)
			c.put(foreign)
			_, err := kv.Put(t.Context(), server.node, c.name+"/"+foreign, "1")
			c.check(err)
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
