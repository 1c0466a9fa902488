package server_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/logtest"
)

// Importing net/http/pprof in any dependency would add this route.
func TestNoProfilesOnTheDefaultMux(t *testing.T) {
	_, pattern := http.DefaultServeMux.Handler(httptest.NewRequest(http.MethodGet, "/debug/pprof/heap", nil))
	if pattern != "" {
		t.Errorf("the default mux has the route %q, want none", pattern)
	}
}

// runAsGuest serves a new member, and returns the first address and a function that stops the
// server.
func runAsGuest(t *testing.T, cfg server.Config) (addr string, stop func()) {
	c := concordtest.Start(t, 1)
	c.WaitReady()
	s := must(server.New(c.Node(0), c.Node(0), cfg))(t)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	return s.Addrs()[0].String(), func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func TestBlockedLoggerStopsNoServer(t *testing.T) {
	t.Parallel()
	addr, stop := runAsGuest(t, server.Config{Addrs: []string{"127.0.0.1:0"}, Logger: logtest.Blocked(t), LogLevel: new(slog.LevelVar)})
	c := must(client.New(client.Config{Endpoints: []string{addr}, Timeout: 20 * time.Second}))(t)
	defer c.Close()
	if err := c.SetLogLevel(t.Context(), slog.LevelDebug); err != nil { // the server logs the change
		t.Fatal(err)
	}
	stop()
}

func TestSocketAfterChangedWorkingDirectory(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	_, stop := runAsGuest(t, server.Config{Addrs: []string{"unix:socket"}})
	t.Chdir(t.TempDir())
	must(os.Create("socket"))(t).Close()
	stop()
	if _, err := os.Stat("socket"); err != nil {
		t.Errorf("the server has deleted a file of the application: %v", err)
	}
	if _, err := os.Lstat(filepath.Join(home, "socket")); err == nil {
		t.Error("the server has left its socket")
	}
}

func TestProfilePages(t *testing.T) {
	addr, stop := runAsGuest(t, server.Config{Addrs: []string{"127.0.0.1:0"}, HTTP: server.HTTPConfig{Profiles: true}})
	defer stop()
	const gzip = "\x1f\x8b"
	symbol := fmt.Sprintf("symbol?%#x", reflect.ValueOf(server.New).Pointer())
	for page, want := range map[string]string{
		"": "goroutine?debug=1", "goroutine?debug=2": "TestProfilePages", "heap?gc=1": gzip, "allocs?seconds=1": gzip,
		"profile?seconds=1": gzip, "trace?seconds=0.01": " trace", symbol: "server.New",
	} {
		response := must(http.Get("http://" + addr + "/debug/pprof/" + page))(t)
		body := must(io.ReadAll(response.Body))(t)
		response.Body.Close()
		if response.StatusCode != http.StatusOK || !strings.Contains(string(body), want) {
			t.Errorf("%q: got %s, %.80q; want %q", page, response.Status, body, want)
		}
	}
}
