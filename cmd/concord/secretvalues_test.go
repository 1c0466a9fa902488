package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/test/harness/need"
)

const planted = "Planted0Secret0"

// valueReaders are the commands whose job is to print values. They may print the planted password.
var valueReaders = []string{"get", "dump", "watch", "find", "wait", "txn", "template", "backup create", "edit"}

// startWithPassword returns a function that runs a command. The key in/key is secret, and has had
// several planted values.
func startWithPassword(t *testing.T) func(command, stdin string) string {
	t.Parallel()
	n := concordtest.Start(t, 1, concord.EnableHistory(), concord.Schemas(schema.Compile), concord.ClientAddrs("member.invalid:2379")).Node(0)
	populate(t, n)
	token, profile := createToken(t, n, 0, kv.RootName, 0, ""), filepath.Join(t.TempDir(), "profile.json")
	addr, stop := startServer(t, n)
	t.Cleanup(stop)
	run := func(command, stdin string) string {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		own, program, _ := strings.Cut(strings.Replace(command, "PROFILE", profile, 1), " -- ")
		args := slices.Concat(strings.Fields(own), []string{"--endpoints", addr, "--token", token, "--timeout=1m", "--"}, strings.Fields(program))
		var out, errs bytes.Buffer
		cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(stdin), Out: &out, Err: &errs})
		return out.String() + errs.String()
	}
	run("cluster secret-keys --pattern KEY", "")
	for _, value := range []string{planted + "\xff", planted + "\n2\n3", planted} {
		run("put in/key", value)
	}
	if got := run("get in/key", ""); !strings.Contains(got, planted) {
		t.Fatalf("get: %s", got)
	}
	return run
}

func leaks(out string) bool {
	return strings.Contains(out, planted) || strings.Contains(out, base64.StdEncoding.EncodeToString([]byte(planted)))
}

func TestDifferencesHideSecretValues(t *testing.T) {
	run := startWithPassword(t)
	for _, command := range []string{
		"history", "history in/key -o jsonl", "diff --prefix in/ --rev 1", "undo --dry-run", "undo --prefix in/ --rev 1 --dry-run",
		"apply -f - --format env --prefix in/ --check", "apply -f - --format env --prefix new/ --dry-run",
		"cp in/key in/plain --dry-run", "mv --prefix in/ new/ --dry-run",
	} {
		for _, flags := range []string{"", " -o json", " --no-values", " --show-secrets"} {
			out, shown := run(command+flags, "key=x"+planted), flags == " --show-secrets"
			if leaks(out) != shown || strings.Contains(out, "hidden") == shown {
				t.Errorf("%s%s:\n%s", command, flags, out)
			}
		}
	}
	if out := run("apply -f - --format env --no-values", "plain="+planted); leaks(out) || !leaks(run("history plain", "")) {
		t.Errorf("only --no-values must hide a value that is not secret: %s", out)
	}
	run("schema set s/ -f -", `{"properties":{"key":{"enum":["a"]}}}`)
	for format, lines := range map[string][]string{
		"yaml": {"key: X", "key: *X", "key: !X", "key: &X", "key: `X", "key: “X”", "key: X\u00a0", "key: X\xe4", "key: [X:]", `key: "X`, "key: !!int X"},
		"env":  {"KEY X", "KEY X==", `key="a"X`, "key=`X`"}, "toml": {"key = X", `key = "X`, "key = 1X", "key = “X”"},
		"json": {`{"key": X}`, `{"key": "X`}, "properties": {`key=\uX`},
	} {
		for _, line := range lines {
			if out := run("apply -f - --prefix s/ --format "+format, strings.Replace(line, "X", planted, 1)); leaks(out) {
				t.Errorf("%s %q: %s", format, line, out)
			}
		}
	}
}

// TestRights ensures that commandCases contains each command.
func TestNoCommandPrintsAPlantedPassword(t *testing.T) {
	need.Long(t)
	run := startWithPassword(t)
	more := []commandCase{
		{args: "put in/key x --if-value y"}, {args: "ls --prefix in/"}, {args: "audit --all"}, {args: "del in/key"}, {args: "undo"},
		{args: "load -", stdin: `{"key":"in/key","value":"` + planted}, {args: "purge in/key"},
	}
	for _, c := range append(commandCases("", ""), more...) {
		startsWith := func(name string) bool { return strings.HasPrefix(c.args+" ", name+" ") }
		if slices.ContainsFunc(append(valueReaders, "service watch", "import", "compact"), startsWith) {
			continue
		}
		own, program, _ := strings.Cut(c.args, " -- ")
		for _, format := range []string{"", " -o json"} {
			if out := run(own+format+" -- "+program, c.stdin); leaks(out) {
				t.Errorf("%s%s:\n%s", own, format, out)
			}
		}
	}
}
