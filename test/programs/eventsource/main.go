//go:build unix

// Command eventsource tests event streams with a real browser. It runs three members, and a page
// with an EventSource for each member. While a client writes, the program kills the leader and
// starts it again. Each stream must receive each change once and in order.
//
//	go -C test/programs run ./eventsource
//
// The program needs Chromium. If Chromium is missing, the program installs Debian's package,
// which requires root.
package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait. It is much longer than necessary on an idle machine.
const timeout = 3 * time.Minute

//go:embed page.html
var pageText string

func main() {
	var w cluster.Workspace
	w.AddFlags()
	changes := flag.Int("changes", 600, "number of keys to write")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, &w, *changes); err != nil {
		fmt.Fprintln(os.Stderr, "eventsource:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, w *cluster.Workspace, changes int) (err error) {
	chromium, err := findChromium(ctx)
	if err != nil {
		return err
	}
	if err := w.Prepare(ctx); err != nil {
		return err
	}
	page, err := newPage()
	if err != nil {
		return err
	}
	defer page.Close()
	c, err := cluster.New(cluster.Config{Program: w.Program, Dir: w.Dir, Size: 3, Client: client.Config{Timeout: timeout}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	for _, m := range c.Members {
		m.Args = m.ServeArgs("--allowed-origins", page.origin(), "--peers", c.Peers())
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	leader, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	page.show(c.Endpoints(), slices.Index(c.Members, leader))
	browser, err := startBrowser(chromium, filepath.Join(w.Dir, "profile"), page.origin())
	if err != nil {
		return err
	}
	defer browser.Kill()
	if err := page.wait(ctx, 0); err != nil {
		return fmt.Errorf("%w\n%s", err, browser.Output())
	}
	if err := write(ctx, c.Client, leader, changes); err != nil {
		return err
	}
	if err := page.wait(ctx, changes); err != nil {
		return err
	}
	browser.Kill()
	return w.Remove()
}

// write writes the given number of keys. It kills the leader after one third of the writes, and
// restarts this member after two thirds.
func write(ctx context.Context, c *client.Client, leader *cluster.Member, changes int) error {
	for i := range changes {
		switch i {
		case changes / 3:
			fmt.Println("kill the leader", leader.Name)
			leader.Kill()
		case changes * 2 / 3:
			fmt.Println("start", leader.Name)
			if err := leader.Start(); err != nil {
				return err
			}
		}
		if _, err := kv.Put(ctx, c, keyName(i), "v"); err != nil {
			return fmt.Errorf("put %s: %w", keyName(i), err)
		}
		if err := cluster.Pause(ctx, 10*time.Millisecond); err != nil { // the streams deliver changes during the whole run
			return err
		}
	}
	return nil
}

func keyName(i int) string { return fmt.Sprintf("k/%05d", i) }

// findChromium returns the path of Chromium. If necessary and possible, it installs Debian's
// package.
func findChromium(ctx context.Context) (string, error) {
	if path, err := exec.LookPath("chromium"); err == nil {
		return path, nil
	}
	if os.Geteuid() != 0 {
		return "", errors.New("chromium is not in PATH: install it, or run this program as root on Debian")
	}
	for _, args := range [][]string{{"update"}, {"install", "-y", "--no-install-recommends", "chromium"}} {
		fmt.Println("apt-get", strings.Join(args, " "))
		cmd := exec.CommandContext(ctx, "apt-get", args...)
		cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("apt-get %s: %w\n%s", args[0], err, out)
		}
	}
	return exec.LookPath("chromium")
}

// startBrowser opens a page. The browser has a new profile, and makes no other connections.
func startBrowser(program, profile, url string) (*cluster.Process, error) {
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--disable-sync", "--user-data-dir=" + profile,
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // Chromium does not start as root without it
	}
	return cluster.Start(exec.Command(program, append(args, "--remote-debugging-port=0", url)...), "")
}

// stream is the state of an EventSource.
type stream struct {
	Name   string
	Keys   []string
	Errors int
	Closed bool
}

// page is the HTTP server that serves the test's web page. The browser reports the state of its
// event streams back to this server.
type page struct {
	server   *http.Server
	listener net.Listener

	mu      sync.Mutex
	text    string
	streams []stream
}

func newPage() (*page, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &page{listener: l}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		fmt.Fprint(w, p.text)
	})
	mux.HandleFunc("POST /streams", func(w http.ResponseWriter, r *http.Request) {
		var streams []stream
		if err := json.NewDecoder(r.Body).Decode(&streams); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.streams = streams
	})
	p.server = &http.Server{Handler: mux, ReadHeaderTimeout: timeout}
	go func() { _ = p.server.Serve(l) }() // Close ends it
	return p, nil
}

// Close stops the server of the page.
func (p *page) Close() { _ = p.server.Close() }

func (p *page) origin() string { return "http://" + p.listener.Addr().String() }

// show builds the test's web page, which opens event streams to the given endpoints.
func (p *page) show(endpoints []string, first int) {
	var members []string
	for _, e := range endpoints {
		members = append(members, "http://"+e)
	}
	list, _ := json.Marshal(members) // possible for all strings
	p.mu.Lock()
	defer p.mu.Unlock()
	// Fill in the page template. MEMBERS is the list of member URLs. START is an index into that
	// list: the event stream that tests failover connects to this member first.
	p.text = strings.NewReplacer("MEMBERS", string(list), "START", fmt.Sprint(first)).Replace(pageText)
}

// wait waits until each event stream in the browser has received n changes, once and in order.
func (p *page) wait(ctx context.Context, n int) error {
	var streams []stream
	err := cluster.Retry(ctx, timeout, func(context.Context) error {
		p.mu.Lock()
		streams = p.streams
		p.mu.Unlock()
		if len(streams) == 0 {
			return errors.New("the browser has not loaded the page")
		}
		for _, s := range streams {
			if len(s.Keys) < n {
				return fmt.Errorf("the stream %s has received %d of %d changes (errors: %d, closed: %t)", s.Name, len(s.Keys), n, s.Errors, s.Closed)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, s := range streams {
		for i, key := range s.Keys {
			if key != keyName(i) {
				return fmt.Errorf("the stream %s received %s as change %d, want %s", s.Name, key, i+1, keyName(i))
			}
		}
		if n > 0 {
			fmt.Printf("%s: received %d changes, each once; reconnected after %d errors\n", s.Name, len(s.Keys), s.Errors)
		}
	}
	return nil
}
