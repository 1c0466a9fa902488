package cmdutil

import (
	"context"
	"testing"

	"github.com/spf13/cobra"
)

// A printed command reaches the same cluster, contains no secret, and cannot control the terminal.
func TestCommandLine(t *testing.T) {
	env := NewEnv(Streams{})
	cmd := env.Command(&cobra.Command{}, ResultFormats, func(context.Context, []string) error { return nil })
	err := cmd.ParseFlags([]string{"--endpoints", "a:1,b:2", "--user", "alice:secret", "--token", "secret", "--tls-ca", "my ca", "-o", "json"})
	if err != nil {
		t.Fatal(err)
	}
	const want = `concord undo --prefix $'\x1b\x27\xff' --endpoints a:1,b:2 --tls-ca 'my ca' --token TOKEN --user alice`
	if got := env.CommandLine("undo", "--prefix", "\x1b'\xff"); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
