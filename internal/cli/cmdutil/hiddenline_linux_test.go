package cmdutil

import (
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
)

func TestHiddenPrompt(t *testing.T) {
	for _, c := range []struct {
		name, keys, want, wantErr string
		continued                 bool
	}{
		{name: "line", keys: "secrex\bt\r", want: "secret"},
		{name: "Ctrl-D", keys: "\x04\n", wantErr: "the input ended"},
		{name: "Ctrl-Z and fg", keys: "secret\n", want: "secret", continued: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			keyboard, tty := processtest.OpenTerminal(t)
			fd := int(tty.Fd())
			shell, err := unix.IoctlGetTermios(fd, unix.TCGETS)
			if err != nil {
				t.Fatal(err)
			}
			isHidden := func() bool {
				modes, err := unix.IoctlGetTermios(fd, unix.TCGETS)
				return err == nil && modes.Lflag&unix.ECHO == 0
			}
			var got string
			done := make(chan error, 1)
			go func() {
				line, err := promptPassword(tty, io.Discard, "Password")
				got = line
				done <- err
			}()
			processtest.Await(t, "the prompt", isHidden)
			if c.continued {
				if err := unix.IoctlSetTermios(fd, unix.TCSETS, shell); err != nil {
					t.Fatal(err)
				}
				if err := unix.Kill(os.Getpid(), unix.SIGCONT); err != nil {
					t.Fatal(err)
				}
				processtest.Await(t, "hidden input after SIGCONT", isHidden)
			}
			if _, err := keyboard.WriteString(c.keys); err != nil {
				t.Fatal(err)
			}
			err = <-done
			if got != c.want || (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("got %q, %v; want %q, %q", got, err, c.want, c.wantErr)
			}
			if isHidden() {
				t.Error("the terminal was not restored")
			}
		})
	}
}
