package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

// raceOptions is the variable with the options of the race detector.
const raceOptions = "GORACE"

// TestMain makes the test binary also the program concord, which the scripts run.
func TestMain(m *testing.M) {
	childprocess.EnableGuard()
	// With the race detector, a process waits for one second before it exits, unless
	// this option is set. Source: go.dev/doc/articles/race_detector, "Options".
	if err := os.Setenv(raceOptions, cmp.Or(os.Getenv(raceOptions), "atexit_sleep_ms=10")); err != nil {
		panic(err)
	}
	if filepath.Base(os.Args[0]) != "concord" { // not for the scripts
		// The commands must not find the profiles of this machine. This path is never a directory.
		if err := os.Setenv(envvar.ProfileDir, os.DevNull); err != nil {
			panic(err)
		}
		// TestRights runs 'concord edit'. The text must be different each time.
		if err := os.Setenv("VISUAL", "date +%s.%N >"); err != nil {
			panic(err)
		}
		// nohup makes this process and its child processes ignore SIGHUP. If this process handles
		// the signal, its child processes have the default behavior again.
		if signal.Ignored(syscall.SIGHUP) {
			signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
		}
	}
	// The tests mostly wait for processes, so more of them can run than there are cores.
	// The flag -parallel takes precedence.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	testscript.Main(m, map[string]func(){"concord": main})
}

// TestScripts runs the files in testdata/script. They start members and commands as
// processes.
func TestScripts(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir: filepath.Join("testdata", "script"),
		Setup: func(env *testscript.Env) error {
			env.Values[processesKey{}] = map[string]*cluster.Process{}
			env.Setenv(raceOptions, os.Getenv(raceOptions))
			env.Setenv(envvar.ProfileDir, filepath.Join(env.WorkDir, "profiles"))
			env.Setenv("CONCORD_DNS_ADDR", "off") // the default is a fixed port
			return nil
		},
		Condition: func(name string) (bool, error) {
			if name != "long" {
				return false, fmt.Errorf("unknown condition %q", name)
			}
			return need.IsLong, nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"code": cmdCode, "until": cmdUntil, "denied": cmdDenied,
			"start": cmdStart, "awaitlog": cmdAwaitLog, "terminate": cmdTerminate, "ports": cmdPorts,
			"flipbit": cmdFlipBit, "tearwrite": cmdTearWrite,
			"webserver": cmdWebServer, "getpage": cmdGetPage,
		},
	})
}

// cmdCode runs a command and checks its exit code: code N COMMAND...
func cmdCode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: code N COMMAND...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	var exit *exec.ExitError
	if err := ts.Exec(args[1], args[2:]...); errors.As(err, &exit) {
		got = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	if got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
}

// cmdUntil repeats a command until its output matches, for at most one minute: until
// PATTERN COMMAND...
func cmdUntil(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until PATTERN COMMAND...")
	}
	want := regexp.MustCompile("(?m)" + args[0])
	for end, pause := time.Now().Add(time.Minute), 20*time.Millisecond; ; pause = min(pause*3/2, 300*time.Millisecond) {
		_ = ts.Exec(args[1], args[2:]...) // it can fail before the output matches
		out := ts.ReadFile("stdout") + ts.ReadFile("stderr")
		if want.MatchString(out) {
			return
		}
		if time.Now().After(end) {
			ts.Fatalf("no output matched %s within one minute; last output:\n%s", args[0], out)
		}
		time.Sleep(pause)
	}
}

// processesKey is the key, in the values of a script, of the map of started processes.
type processesKey struct{}

func processes(ts *testscript.TestScript) map[string]*cluster.Process {
	return ts.Value(processesKey{}).(map[string]*cluster.Process)
}

// clientAddrPattern matches the client address in the output of a member or of 'concord
// dev'.
var clientAddrPattern = regexp.MustCompile(`(?:serves clients at|endpoints  ) ([^\s,]+)[,\s]`)

// cmdStart starts 'concord' and waits until it prints its client address. It sets
// $CONCORD_ENDPOINTS and $NAME to the address: start NAME [KEY=VALUE...] ARG...
// With "&" after NAME it does not wait. With /(PATTERN)/ it waits for this output.
func cmdStart(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: start NAME [&] [KEY=VALUE...] ARG...")
	}
	name, args := args[0], args[1:]
	wait, pattern := args[0] != "&", clientAddrPattern
	if strings.HasPrefix(args[0], "/") {
		pattern = regexp.MustCompile(strings.Trim(args[0], "/"))
	}
	if !wait || pattern != clientAddrPattern {
		args = args[1:]
	}
	env := []string{}
	for _, name := range []string{"PATH", "HOME", "TMPDIR", raceOptions, "CONCORD_ENDPOINTS", "CONCORD_DNS_ADDR", envvar.ProfileDir} {
		env = append(env, name+"="+ts.Getenv(name))
	}
	for len(args) > 0 && strings.Contains(args[0], "=") && !strings.HasPrefix(args[0], "-") {
		env, args = append(env, args[0]), args[1:]
	}
	bin, err := findProgram(ts.Getenv("PATH"))
	ts.Check(err)
	cmd := exec.Command(bin, args...)
	cmd.Env, cmd.Dir = env, ts.MkAbs(".")
	p, err := cluster.Start(cmd, "")
	ts.Check(err)
	ts.Defer(p.Kill)
	processes(ts)[name] = p
	if !wait {
		return
	}
	match, err := p.WaitFor(pattern)
	if err != nil {
		ts.Fatalf("%s: %v", name, err)
	}
	if pattern == clientAddrPattern {
		ts.Setenv("CONCORD_ENDPOINTS", match)
		ts.Setenv(name, match)
	}
}

// cmdAwaitLog waits until the output of a process matches: awaitlog NAME PATTERN
func cmdAwaitLog(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 || processes(ts)[args[0]] == nil {
		ts.Fatalf("usage: awaitlog NAME PATTERN")
	}
	p, want := processes(ts)[args[0]], regexp.MustCompile(args[1])
	for end := time.Now().Add(time.Minute); !want.MatchString(p.Output()); {
		if time.Now().After(end) {
			ts.Fatalf("no output of %s matched %s within one minute:\n%s", args[0], args[1], p.Output())
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// cmdTerminate ends a process and writes its output to NAME.log: terminate NAME [hangup|kill|wait]
// [CODE] It sends SIGTERM, with hangup SIGHUP, or with kill SIGKILL. With wait it sends no signal.
// CODE is the expected exit code.
func cmdTerminate(ts *testscript.TestScript, neg bool, args []string) {
	p := processes(ts)[args[0]]
	if neg || p == nil {
		ts.Fatalf("unknown process %q", args[0])
	}
	how, want := "term", 0
	if len(args) > 1 {
		how = args[1]
	}
	if len(args) > 2 {
		var err error
		want, err = strconv.Atoi(args[2])
		ts.Check(err)
	}
	switch how {
	case "term":
		ts.Check(p.Cmd.Process.Signal(syscall.SIGTERM))
	case "hangup":
		hangup := syscall.SIGHUP
		if signal.Ignored(hangup) { // the tests were started with nohup, so the process ignores it too
			hangup = syscall.SIGTERM
		}
		ts.Check(p.Cmd.Process.Signal(hangup))
	case "kill":
		ts.Check(p.Cmd.Process.Kill())
		want = -1
	}
	select {
	case <-p.Ended:
	case <-time.After(time.Minute):
		ts.Fatalf("%s did not end within one minute:\n%s", args[0], p.Output())
	}
	delete(processes(ts), args[0])
	ts.Check(os.WriteFile(ts.MkAbs(args[0]+".log"), []byte(p.Output()), 0o600))
	ts.Logf("%s", p.Output())
	if got := p.Cmd.ProcessState.ExitCode(); got != want {
		ts.Fatalf("%s ended with exit code %d, want %d", args[0], got, want)
	}
}

// findProgram returns the file concord in one of the directories of path.
func findProgram(path string) (string, error) {
	for _, dir := range filepath.SplitList(path) {
		bin := filepath.Join(dir, "concord")
		if info, err := os.Stat(bin); err == nil && info.Mode().IsRegular() {
			return bin, nil
		}
	}
	return "", exec.ErrNotFound
}

// cmdPorts sets variables to free loopback addresses, and VAR_PORT to the port: ports VAR...
func cmdPorts(ts *testscript.TestScript, _ bool, args []string) {
	for _, name := range args {
		addr, release, err := loopback.Reserve()
		ts.Check(err)
		ts.Defer(release)
		ts.Setenv(name, addr)
		ts.Setenv(name+"_PORT", addr[strings.LastIndexByte(addr, ':')+1:])
	}
}

// matchFile returns the first file that matches a pattern.
func matchFile(ts *testscript.TestScript, pattern string) string {
	files, err := filepath.Glob(ts.MkAbs(pattern))
	ts.Check(err)
	if len(files) == 0 {
		ts.Fatalf("no file matches %s", pattern)
	}
	return files[0]
}

// cmdFlipBit flips a bit in a file: flipbit PATTERN OFFSET
func cmdFlipBit(ts *testscript.TestScript, _ bool, args []string) {
	name := matchFile(ts, args[0])
	data, err := os.ReadFile(name)
	ts.Check(err)
	at, err := strconv.Atoi(args[1])
	ts.Check(err)
	data[at] ^= 1
	ts.Check(os.WriteFile(name, data, 0o600))
}

// cmdTearWrite makes the last write in a log file incomplete, as after a crash. It sets the
// last bytes of the write to zero: tearwrite PATTERN
func cmdTearWrite(ts *testscript.TestScript, _ bool, args []string) {
	name := matchFile(ts, args[0])
	data, err := os.ReadFile(name)
	ts.Check(err)
	end := len(bytes.TrimRight(data, "\x00"))
	clear(data[end-8 : end])
	ts.Check(os.WriteFile(name, data, 0o600))
}

// cmdWebServer starts a web server and sets a variable to its address: webserver VAR
func cmdWebServer(ts *testscript.TestScript, _ bool, args []string) {
	s := httptest.NewServer(http.NotFoundHandler())
	ts.Defer(s.Close)
	ts.Setenv(args[0], strings.TrimPrefix(s.URL, "http://"))
}

// cmdGetPage requests a page from the member at $CONCORD_ENDPOINTS, checks the status code,
// and writes the response to the file page: getpage STATUS PATH [TOKEN-FILE]
func cmdGetPage(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: getpage STATUS PATH [TOKEN-FILE]")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+ts.Getenv("CONCORD_ENDPOINTS")+args[1], nil)
	ts.Check(err)
	if len(args) > 2 {
		req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(ts.ReadFile(args[2])))
	}
	resp, err := http.DefaultClient.Do(req)
	ts.Check(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs("page"), text, 0o600))
	if got := strconv.Itoa(resp.StatusCode); got != args[0] {
		ts.Fatalf("%s: status %s, want %s: %s", args[1], got, args[0], text)
	}
}

// cmdDenied runs 'concord' without any permission for a directory. The exit code
// must be 6. It writes the output to the file denied: denied DIR ARG...
// Because root has all permissions, the command runs as another user.
func cmdDenied(ts *testscript.TestScript, _ bool, args []string) {
	dir := ts.MkAbs(args[0])
	ts.Check(os.Chmod(dir, 0))
	ts.Defer(func() { _ = os.Chmod(dir, 0o700) }) // testscript deletes it
	bin, err := findProgram(ts.Getenv("PATH"))
	ts.Check(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, args[1:]...)
	cmd.Dir = ts.MkAbs(".")
	if os.Geteuid() == 0 {
		cmd.Path = copyForAllUsers(ts, bin)
		cmd.SysProcAttr = asNobody()
	}
	out, err := cmd.CombinedOutput()
	ts.Logf("%s", out)
	ts.Check(os.WriteFile(ts.MkAbs("denied"), out, 0o600))
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != clierr.ExitDenied {
		ts.Fatalf("result %v, want exit code %d", err, clierr.ExitDenied)
	}
}

// nobody is the user ID of a user without files.
const nobody = 65534

// copyForAllUsers copies the program to the directory of the script, where all users can run
// it. Another process writes the copy: a process that a parallel script starts would inherit
// a file that is open for writing here, and such a file cannot be executed
// (golang/go issue 22315).
func copyForAllUsers(ts *testscript.TestScript, bin string) string {
	path := ts.MkAbs("concord")
	ts.Check(exec.Command("cp", bin, path).Run())
	ts.Check(os.Chmod(path, 0o755))
	for dir := filepath.Dir(path); len(dir) > len(filepath.Clean(os.TempDir())); dir = filepath.Dir(dir) {
		ts.Check(os.Chmod(dir, 0o711))
	}
	return path
}
