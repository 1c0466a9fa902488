package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

// notifySocket receives the messages to systemd.
type notifySocket struct {
	*testing.T
	*net.UnixConn
}

// await waits for a message that contains all texts.
func (s notifySocket) await(want ...string) {
	s.Helper()
	if err := s.SetReadDeadline(time.Now().Add(2 * time.Minute)); err != nil {
		s.Fatal(err)
	}
	for b := make([]byte, 4096); ; {
		n, err := s.Read(b)
		if err != nil {
			s.Fatalf("waiting for %q: %v", want, err)
		}
		if !slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(string(b[:n]), text) }) {
			return
		}
	}
}

// startPair returns a function that starts one of two members of a cluster, and their client
// addresses.
func startPair(t *testing.T, program string) (start func(i int, env ...string) *cluster.Process, clients []string) {
	t.Helper()
	var addrs []string
	for range 4 {
		addr, release, err := loopback.Reserve()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(release)
		addrs = append(addrs, addr)
	}
	return func(i int, env ...string) *cluster.Process {
		name := fmt.Sprintf("n%d", i)
		cmd := exec.Command(program, "serve", "--name", name, "--data-dir", filepath.Join(filepath.Dir(program), name),
			"--client-addr", addrs[i], "--peers", "n0="+addrs[2]+",n1="+addrs[3])
		cmd.Env = append(os.Environ(), env...)
		p, err := cluster.Start(cmd, "")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		return p
	}, addrs[:2]
}

// TestWaitingMember starts a member that needs another one. Until the other member runs, clients
// and systemd receive the reason.
func TestWaitingMember(t *testing.T) {
	need.Long(t)
	t.Parallel()
	dir := t.TempDir()
	program, path := filepath.Join(dir, "concord"), filepath.Join(dir, "notify")
	self, err := os.Executable()
	if err == nil {
		err = os.Symlink(self, program) // TestMain runs main under this name
	}
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	systemd := notifySocket{t, conn}
	start, clients := startPair(t, program)
	p := start(0, "NOTIFY_SOCKET="+path, "WATCHDOG_USEC=300000")
	const reason = "waiting for the other members: n1 ("
	systemd.await("STATUS="+reason, "EXTEND_TIMEOUT_USEC=60000000")
	for path, want := range map[string]string{"/livez": "ok", "/readyz": reason, "/health": reason} {
		resp, err := http.Get("http://" + clients[0] + path)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || (resp.StatusCode == http.StatusOK) != (path == "/livez") || !strings.Contains(string(body), want) {
			t.Errorf("%s: %s %q, %v", path, resp.Status, body, err)
		}
	}
	out, err := exec.Command(program, "put", "a", "1", "--endpoints", clients[0], "--timeout", "1s").CombinedOutput()
	if err == nil || !strings.Contains(string(out), reason) {
		t.Errorf("put: %v\n%s", err, out)
	}
	start(1)
	systemd.await("STATUS=ready", "READY=1")
	systemd.await("WATCHDOG=1")
	if err := p.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	systemd.await("RELOADING=1", "MONOTONIC_USEC=")
	systemd.await("READY=1")
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	systemd.await("STOPPING=1")
}
