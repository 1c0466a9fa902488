package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

// runOn runs a command in this process with --endpoints.
func runOn(t *testing.T, endpoints string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errOut bytes.Buffer
	code = cli.Run(t.Context(), append(args, "--endpoints", endpoints, "--timeout", "30s"), cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &errOut})
	return code, out.String(), errOut.String()
}

// checkRun compares the result of a command. stderr must contain wantErr, or be empty if
// wantErr is empty.
func checkRun(t *testing.T, code int, stdout, stderr string, wantCode int, wantOut, wantErr string) {
	t.Helper()
	if code != wantCode {
		t.Errorf("exit code %d, want %d", code, wantCode)
	}
	if stdout != wantOut {
		t.Errorf("standard output %q, want %q", stdout, wantOut)
	}
	if wantErr == "" && stderr != "" || !strings.Contains(stderr, wantErr) {
		t.Errorf("standard error %q, want %q", stderr, wantErr)
	}
}

// TestUnixSocket connects to a member at a Unix socket. No server listens at the first
// endpoint.
func TestUnixSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "PRI" { // a health check with gRPC
			return
		}
		body, _ := io.ReadAll(r.Body)
		got := []string{r.URL.Path, string(body), r.Header.Get("Content-Type"), r.Header.Get("Authorization")}
		want := []string{"/v1/cluster/promote", `{"member":"n2"}`, "application/json", "Bearer me"}
		if strings.Join(got, " ") != strings.Join(want, " ") {
			t.Errorf("request %q, want %q", got, want)
		}
		_, _ = io.WriteString(w, `{"member":{"id":"a2","name":"n2"}}`)
	}))
	s.Listener.Close()
	s.Listener = l
	s.Start()
	defer s.Close()
	code, out, errOut := runOn(t, "127.0.0.1:1,unix://"+path, "cluster", "promote", "n2", "--token", "me")
	checkRun(t, code, out, errOut, clierr.ExitOK, "n2 (a2) is a voter\n", "")
}

// After a lost response, the client sends a read to another member, but not a change.
func TestLostResponse(t *testing.T) {
	var requests atomic.Int32
	broken := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/") { // not a health check
			requests.Add(1)
		}
		panic(http.ErrAbortHandler)
	}))
	defer broken.Close()
	good := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != "PRI" {
			t.Errorf("the second member received %s %s, want only GET", r.Method, r.URL)
		}
		_, _ = io.WriteString(w, `{"members":[{"id":"a1"}]}`)
	}))
	defer good.Close()
	both := broken.URL + "," + good.URL
	code, out, errOut := runOn(t, both, "cluster", "promote", "n2")
	checkRun(t, code, out, errOut, clierr.ExitUnavailable, "", "the outcome is unknown")
	if got := requests.Load(); got != 1 {
		t.Errorf("the first member received %d requests, want 1", got)
	}
	code, out, errOut = runOn(t, both, "cluster", "members", "-o", "value")
	checkRun(t, code, out, errOut, clierr.ExitOK, "a1\n", "")
}

// If an API error contains a next step, the command prints it as the hint.
func TestHintOfResponse(t *testing.T) {
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	code, out, errOut := runOn(t, other.URL, "cluster", "members")
	checkRun(t, code, out, errOut, clierr.ExitError, "", "404 Not Found")
	if lines := strings.Count(errOut, "\n"); lines != 2 {
		t.Errorf("standard error %q, want an error and a hint", errOut)
	}
	if got, want := clierr.HintFor(kv.WithNextStep(errors.New("e"), "do it")), "Do it."; got != want {
		t.Errorf("hint %q, want %q", got, want)
	}
}

// TestTokenNameInLatin1 checks that the name of a token is not changed when it is sent as JSON.
func TestTokenNameInLatin1(t *testing.T) {
	var out strings.Builder
	code := cli.Run(t.Context(), []string{"token", "create", "--role", "root", "--name", "j\xe9", "--endpoints", "127.0.0.1:1"}, cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &out})
	if code != clierr.ExitUsage || !strings.Contains(out.String(), "not valid UTF-8") {
		t.Errorf("got the exit code %d and the output %q, want %d and an error about UTF-8", code, out.String(), clierr.ExitUsage)
	}
}
