package cli_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// These tests repeat the numbers of the reference page on limits, without constants of the product.

// bothSides checks that try accepts the number most, and refuses the next one with the message.
func bothSides(t *testing.T, most int, message string, try func(n int) error) {
	t.Helper()
	if err := try(most); err != nil {
		t.Errorf("%d: got %.300v, want no error", most, err)
	}
	wantRefusal(t, try(most+1), message)
}

func wantRefusal(t *testing.T, err error, message string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), message) {
		t.Errorf("above the limit: got %.300v, want an error with %q", err, message)
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// commandRunner starts a member in virtual time, and returns a function that runs commands on it.
func commandRunner(t *testing.T) (run func(args ...string) error) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("CONCORD_PROFILE_DIR", t.TempDir())
	node, l := concordtest.Start(t, 1).Node(0), virtual.Listen(t)
	s, err := server.New(node, node, server.Config{Listeners: []net.Listener{l}})
	noError(t, err)
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() { noError(t, <-done) })
	return func(args ...string) error {
		var messages strings.Builder
		std := cmdutil.Streams{In: strings.NewReader(""), Out: io.Discard, Err: &messages}
		if cli.Run(t.Context(), append(args, "--endpoints", l.Addr().String()), std) != 0 {
			return errors.New(messages.String())
		}
		return nil
	}
}

func inputFile(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	noError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func withEmptyLines(text string, size int) string { return text + strings.Repeat("\n", size-len(text)) }

func TestNumbersOfApply(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		run := commandRunner(t)
		apply := func(path string) error { return run("apply", "--prefix", "app/", "-f", path) }
		bothSides(t, 10_000, "depth", func(n int) error {
			return apply(inputFile(t, "a.json", `{"a":`+strings.Repeat("[", n-1)+"1"+strings.Repeat("]", n-1)+"}"))
		})

		sparse := inputFile(t, "a.json", "")
		noError(t, os.Truncate(sparse, 2<<30))
		wantRefusal(t, apply(sparse), "the maximum is 2147483647")
		wantRefusal(t, apply(filepath.Dir(sparse)), "more than 2147483647 bytes")
	})
}

func TestNumberOfRepeatedFiles(t *testing.T) {
	need.Long(t)
	virtual.Run(t, func(t *testing.T) {
		run := commandRunner(t)
		// Ignored files count too, and need not be read.
		hundred, one := t.TempDir(), filepath.Dir(inputFile(t, "key", "1"))
		for i := range 100 {
			noError(t, os.WriteFile(filepath.Join(hundred, fmt.Sprint(".", i)), nil, 0o600))
		}
		bothSides(t, 100_000, "repeat more than", func(n int) error {
			dir := t.TempDir()
			for i := range 1 + n/100 {
				noError(t, os.Symlink(hundred, filepath.Join(dir, fmt.Sprint("hundred", i))))
			}
			for i := range 1 + n%100 {
				noError(t, os.Symlink(one, filepath.Join(dir, fmt.Sprint("one", i))))
			}
			return run("apply", "--prefix", "app/", "-f", dir)
		})
	})
}

func TestNumbersOfExpandedFiles(t *testing.T) {
	need.Long(t)
	parse := func(text string) error {
		_, err := configfile.ParseDocuments(configfile.YAML, []byte(text))
		return err
	}
	// A list counts as a value too, so a and each of its aliases have 1,000 values.
	bothSides(t, 1_000_000, "1,000,000 values", func(n int) error {
		return parse("a: &a [" + strings.Repeat("1,", 999) + "]\nb: [" + strings.Repeat("*a,", 998) + strings.Repeat("1,", n-999_001) + "]")
	})
	// The file has a little more than 1 MiB, and expands to n MiB.
	bothSides(t, 128+8, "more than 136 MiB", func(n int) error {
		var text strings.Builder
		text.WriteString("a: &a " + strings.Repeat("a", 1<<20) + "\n")
		for i := range n - 1 {
			fmt.Fprintf(&text, "k%d: *a\n", i)
		}
		return parse(text.String())
	})
}

func TestNumbersOfCommandFlags(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		run := commandRunner(t)
		bothSides(t, 1024, "--message", func(n int) error { return run("put", "k", "v", "--message", strings.Repeat("a", n)) })
		// This member cannot invite, so an accepted flag leads to the same error as no flag.
		usual := fmt.Sprint(run("cluster", "invite"))
		bothSides(t, 365*24*3600, "--ttl", func(n int) error {
			if err := run("cluster", "invite", "--ttl", fmt.Sprint(n, "s")); fmt.Sprint(err) != usual {
				return err
			}
			return nil
		})
	})
}

func TestNumbersOfMemberSettings(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	load := func(text string) error {
		s, flags := daemon.DefaultSettings(), pflag.NewFlagSet("serve", pflag.ContinueOnError)
		s.AddFlags(flags)
		if err := s.Load(flags, inputFile(t, "a.yaml", text)); err != nil {
			return err
		}
		return s.Check()
	}
	bothSides(t, 1<<20, "1048576", func(n int) error { return load(withEmptyLines("name: a", n)) })
	bothSides(t, 1<<30, "1GiB", func(n int) error { return load(fmt.Sprint("max-request-bytes: ", n)) })
	bothSides(t, 64<<10, "64KiB", func(n int) error { return load(fmt.Sprint("max-key-bytes: ", n)) })
	noError(t, load(fmt.Sprint("memory-limit: ", 64<<20)))
	wantRefusal(t, load(fmt.Sprint("memory-limit: ", 64<<20-1)), "at least 64MiB")
}

func TestNumbersOfMemoryForRequests(t *testing.T) {
	limits := daemon.DefaultSettings().Limits
	if limits.Memory != "75%" {
		t.Errorf("the default memory limit is %q, want 75%%", limits.Memory)
	}
	for memory, want := range map[string]int64{"64MiB": 16 << 20, "2044MiB": 511 << 20, "2052MiB": 512 << 20} {
		limits.Memory = memory
		noError(t, limits.Check())
		var cfg server.Config
		limits.Apply(&cfg)
		if got := cfg.Clients.InFlightBytes; got != want {
			t.Errorf("limit of %s: %d bytes for large requests, want %d", memory, got, want)
		}
	}
}

func TestNumberOfProfileBytes(t *testing.T) {
	bothSides(t, 1<<20, "1 MiB", func(n int) error {
		path := inputFile(t, "a.json", withEmptyLines(`{"version":1,"endpoints":["localhost:1"],"cluster_id":"1"}`, n))
		t.Setenv("CONCORD_PROFILE_DIR", filepath.Dir(path))
		_, err := profile.Load("a")
		return err
	})
}

func TestNumbersOfBackupFiles(t *testing.T) {
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	noError(t, err)
	bothSides(t, 1<<20, "1 MiB", func(n int) error {
		_, err := archive.ReadIdentities(strings.NewReader(key.String() + strings.Repeat(" ", n-len(key.String()))))
		return err
	})
	// The upper five bits of a window descriptor are an exponent; the next window has 144 MiB.
	const window128MiB = (27 - 10) << 3
	bothSides(t, window128MiB, "window", func(n int) error {
		const magicAndFlags, lastRawBlock = "\x28\xb5\x2f\xfd\x00", "\x09\x00\x00a"
		r, err := archive.Open(strings.NewReader(magicAndFlags+string([]byte{byte(n)})+lastRawBlock), nil)
		if err != nil {
			return err
		}
		_, err = io.ReadAll(r)
		return err
	})
}

func TestNumberOfTokenCharacters(t *testing.T) {
	for length, message := range map[int]string{1000: "incomplete or was changed", 1001: "more than 1000 characters"} {
		_, err := invitation.ParseToken(invitation.JoinPrefix + strings.Repeat("a", length-len(invitation.JoinPrefix)))
		wantRefusal(t, err, message)
	}
}
