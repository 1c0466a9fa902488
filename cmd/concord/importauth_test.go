package main

import (
	"context"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

// authImport is a source with users and roles, and an empty target.
type authImport struct {
	t              *testing.T
	source, target string // addresses
}

func newAuthImport(t *testing.T) *authImport {
	start := func() string {
		w := &eventWorld{t: t, dir: t.TempDir()}
		w.open("data")
		w.listen(w.node)
		return w.addrs[0]
	}
	a := &authImport{t: t, source: start(), target: start()}
	a.run(a.source, "role add web", "role grant web read a", "role grant web readwrite --prefix a", "role grant web read secret",
		"user add alice --no-password", "user grant alice web", "user add bob --no-password", "user grant bob web")
	return a
}

// run returns the output of commands that must succeed.
func (a *authImport) run(address string, commands ...string) string {
	a.t.Helper()
	var out sharedBuffer
	for _, command := range commands {
		args := append(strings.Fields(command), "--endpoints", address, "--timeout", "1m")
		if cli.Run(a.t.Context(), args, cmdutil.Streams{In: strings.NewReader("sesame\n"), Out: &out, Err: &out}) != clierr.ExitOK {
			a.t.Errorf("%s: %s", command, out.String())
		}
	}
	return out.String()
}

func (a *authImport) copy(flags string) string {
	a.t.Helper()
	return a.run(a.target, "import etcd --auth --from "+a.source+" "+flags)
}

// watch runs an import with --watch, and calls during before it interrupts the import.
func (a *authImport) watch(flags string, during func()) (code int, output string) {
	ctx, interrupt := context.WithCancel(a.t.Context())
	defer interrupt()
	out := copyObserver{complete: func() {
		during()
		interrupt()
	}}
	args := strings.Fields("import etcd --watch --timeout 1m --from " + a.source + " --endpoints " + a.target + " " + flags)
	code = cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &out})
	return code, out.String()
}

func (a *authImport) revokeInSource() {
	a.run(a.source, "user delete bob", "user revoke alice web", "role revoke web secret",
		"role revoke web --prefix a", "role grant web read --prefix a")
}

func (a *authImport) wantText(output string, texts ...string) {
	a.t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			a.t.Errorf("%q is missing in:\n%s", text, output)
		}
	}
}

func (a *authImport) wantSame(commands ...string) {
	a.t.Helper()
	if got, want := a.run(a.target, commands...), a.run(a.source, commands...); got != want {
		a.t.Errorf("the target has\n%swant\n%s", got, want)
	}
}

// --delete concerns only keys: a permission can come from the import of another source.
func TestImportAuthReportsExtraAccess(t *testing.T) {
	t.Parallel()
	a := newAuthImport(t)
	a.copy("")
	a.revokeInSource()
	a.wantText(a.copy("--delete"), `target has the user "bob"`, `target has the role "web" of user "alice"`,
		`target has the permission of role "web" for "secret"`, "equal, except for the listed access", "passwords  of existing users",
		"equal names are merged")
	a.wantText(a.copy("-o json"), `"equal": false`, "bob")
	a.run(a.target, "user delete bob", "user revoke alice web", "role revoke web secret")
	a.wantSame("user get alice", "role get web")
	a.wantText(a.copy(""), "source and copy are equal\n")
}

func TestImportAuthKeepsOwnUsersAndRootAccess(t *testing.T) {
	t.Parallel()
	a := newAuthImport(t)
	a.run(a.target, "user add alice --no-password", "user grant alice root",
		"role add ops", "role grant ops read metrics", "user add own --no-password", "user grant own ops")
	a.wantText(a.copy("--delete"), `role "root" of user "alice"`, `user "own"`, `role "ops"`)
	a.wantText(a.run(a.target, "user get alice", "user get own"), "root", "ops")
	a.wantText(a.run(a.target, "role get ops"), "metrics")
}

func TestImportAuthReportsChangesDuringWatch(t *testing.T) {
	t.Parallel()
	a := newAuthImport(t)
	_, out := a.watch("--auth", func() {
		a.run(a.source, "user delete bob", "role add late", "role grant web write secret")
		a.run(a.target, "user revoke alice web")
	})
	a.wantText(out, `target has the user "bob"`, `source has the role "late"`, `source has the role "web" of user "alice"`,
		`another access type in the permission of role "web" for "secret"`, "equal, except for the listed access")
}

func TestImportAuthDisabledDuringWatchFails(t *testing.T) {
	t.Parallel()
	a := newAuthImport(t)
	for _, address := range []string{a.source, a.target} {
		a.run(address, "user add root", "user grant root root", "auth enable")
	}
	code, out := a.watch("--etcd-user root:sesame --user root:sesame", func() { a.run(a.target, "auth disable --user root:sesame") })
	if code != clierr.ExitError || !strings.Contains(out, "the source requires authentication") {
		t.Errorf("got the exit code %d and %s, want an error that names the cause", code, out)
	}
}
