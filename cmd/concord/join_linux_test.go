package main

import (
	"bufio"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/childprocess/processtest"
	"github.com/concord-kv/concord/internal/invitation"
	"github.com/concord-kv/concord/test/cluster"
)

func TestInitPrintsTokenToTerminal(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	screen, tty := processtest.OpenTerminal(t)
	cmd := s.command(context.Background(), n1.initArgs()...)
	cmd.Stdout = tty
	process := cluster.StartFor(t, cmd)
	s.check(tty.Close()) // the read ends if the process ends
	defer time.AfterFunc(2*time.Minute, process.Kill).Stop()
	for lines := bufio.NewScanner(screen); lines.Scan(); {
		if text, ok := strings.CutPrefix(strings.TrimSpace(lines.Text()), "concord join --dir n1 "); ok {
			if token, err := invitation.ParseToken(text); err != nil || token.Uses != 2 || token.Endpoints[0] != n1.clients {
				t.Errorf("got %+v, %v; want a token for two machines, with the address %s", token, err, n1.clients)
			}
			return
		}
	}
	t.Error("the command has printed no join token")
}
