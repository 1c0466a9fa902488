//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// followExample runs the example shell commands in the first comment of a template file. It leaves
// the last of these commands running.
func (t *test) followExample(name, template string) error {
	text, err := os.ReadFile(template)
	if err != nil {
		return err
	}
	comment, _, _ := strings.Cut(string(text), "*/")
	var commands []string
	for line := range strings.Lines(comment) {
		if strings.HasPrefix(line, "  ") {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	last, start := len(commands)-1, "cd "+filepath.Dir(template)+" && "+commands[0]+" && "
	// Redirect the output to a file, because the daemon would otherwise keep the output pipe open.
	setup, err := t.start(name+"-start", "sh", "-c", "exec >>"+filepath.Join(t.dir, name+"-daemon.log")+" 2>&1; "+start+strings.Join(commands[1:last], " && "))
	if err != nil {
		return err
	}
	<-setup.Ended
	if !setup.Cmd.ProcessState.Success() {
		return fmt.Errorf("%s has not started; see %[1]s-daemon.log", name)
	}
	t.pidFiles = append(t.pidFiles, "/run/"+name+".pid")
	_, err = t.start(name, "sh", "-c", start+"exec "+commands[last])
	return err
}

// templates tests the configuration templates for nginx and HAProxy. It continuously sends requests
// through both proxies while the service instances change.
func (t *test) templates(ctx context.Context) error {
	var in []*instance
	add := func() error {
		next, err := t.startInstance("web", byDrainingCommand)
		in = append(in, next)
		return err
	}
	err := errors.Join(add(), add(), add(), os.MkdirAll("/etc/haproxy", 0o755), t.startNginx(),
		t.followExample("haproxy", "deploy/haproxy/haproxy.cfg.tmpl"))
	if err != nil {
		return err
	}
	// reach waits until the proxies forward requests to the given service instances. It samples
	// many responses, because it cannot predict which instance a proxy picks for one request.
	reach := func(want ...*instance) error {
		return awaitProxies(ctx, patience, func(url string) error { return checkProxyWith(ctx, url, addrsOf(want), 40) })
	}
	set := func(command string, in *instance) error {
		_, err := cluster.Run("concord", "service", command, "web", fmt.Sprintf("%s:%d", in.addr, instancePort))
		return err
	}
	if err := reach(in...); err != nil {
		return err
	}
	stop := startRequests(ctx, nginxURL, haproxyURL)
	err = runSteps(
		step{"a disabled instance receives no requests", func() error { return errors.Join(set("disable", in[0]), reach(in[1:]...)) }},
		step{"an enabled instance receives requests", func() error { return errors.Join(set("enable", in[0]), reach(in...)) }},
		step{"an instance stops", func() error { return errors.Join(in[1].end(syscall.SIGTERM), reach(in[0], in[2])) }},
		step{"an instance starts after the leader was killed", func() error {
			return errors.Join(t.killLeader(ctx), add(), reach(in[0], in[2], in[3]))
		}},
		step{"a disabled instance stops", func() error {
			return errors.Join(set("disable", in[2]), reach(in[0], in[3]), in[2].end(syscall.SIGTERM), reach(in[0], in[3]))
		}},
		step{"all instances but one have stopped", func() error { return errors.Join(in[0].end(syscall.SIGTERM), reach(in[3])) }},
	)
	if err = errors.Join(err, stop()); err != nil {
		return err
	}
	return runSteps(step{"HAProxy loads a file that changes during a reload", func() error { return changeDuringReload(ctx) }})
}

// changeDuringReload checks that HAProxy does not miss a configuration change that is made just
// after a reload. It tries delays from 0 to 95 ms.
func changeDuringReload(ctx context.Context) error {
	const file = "/etc/haproxy/haproxy.cfg"
	example, err := os.ReadFile("deploy/haproxy/haproxy.cfg.tmpl")
	if err != nil {
		return err
	}
	_, reload, _ := strings.Cut(string(example), "--reload '")
	reload, _, _ = strings.Cut(reload, "'")
	for i := range 20 {
		// HAProxy creates this socket when it loads the changed configuration file, so the socket
		// proves that the reload has worked.
		socket := fmt.Sprintf("/run/haproxy-%d.sock", i)
		script := fmt.Sprintf(`reload() { for i in 1 2 3; do %s && return; sleep 1; done; }
			{ cat %s; printf '\nglobal\n stats socket %s\n'; } >%[2]s.new
			reload; sleep 0.%03[4]d; mv %[2]s.new %[2]s; reload
			for i in $(seq 100); do [ -S %[3]s ] && exit; sleep 0.1; done; exit 1`, reload, file, socket, 5*i)
		if out, err := exec.CommandContext(ctx, "sh", "-c", script).CombinedOutput(); err != nil {
			return fmt.Errorf("HAProxy has not loaded the change %d ms after a reload: %w: %s", 5*i, err, out)
		}
	}
	return nil
}

// startRequests sends up to 200 requests per second to each URL. Each request has its own
// connection, so that the HTTP client never retries a request. The function stop returns the
// errors.
func startRequests(ctx context.Context, urls ...string) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	var running sync.WaitGroup
	failures := make([]error, len(urls))
	for i, url := range urls {
		running.Go(func() {
			var errs []error
			sent := 0
			for ; cluster.Pause(ctx, 5*time.Millisecond) == nil; sent++ {
				response, err := client.Post(url, "text/plain", nil)
				if err == nil {
					_, err = io.Copy(io.Discard, response.Body)
					err = errors.Join(err, response.Body.Close())
					if response.StatusCode != http.StatusOK {
						err = fmt.Errorf("POST %s: %s", url, response.Status)
					}
				}
				if err != nil {
					errs = append(errs, err)
				}
			}
			fmt.Printf("%s: %d of %d requests failed\n", url, len(errs), sent)
			failures[i] = firstErrors(errs)
		})
	}
	return func() error {
		cancel()
		running.Wait()
		return errors.Join(failures...)
	}
}

// benchTemplate measures how long it takes until a newly registered service instance appears in the
// file that 'concord template' renders.
func (t *test) benchTemplate(ctx context.Context) error {
	const instances, changes = 1000, 30
	put := func(port int) error {
		_, err := service.Put(ctx, t.Client, service.Instance{Service: "web", Address: "10.1.0.1", Port: port, Tags: []string{"v2"}}, time.Hour)
		return err
	}
	for port := 1; port <= instances; port++ {
		if err := put(port); err != nil {
			return err
		}
	}
	file := filepath.Join(t.dir, "nginx.conf")
	if _, err := t.start("template", "concord", "template", "deploy/nginx/nginx.conf.tmpl", file); err != nil {
		return err
	}
	var times []time.Duration
	for port := instances + 1; len(times) <= changes; port++ {
		began := time.Now()
		err := put(port)
		for text := []byte(nil); err == nil && !strings.Contains(string(text), fmt.Sprintf(":%d weight", port)); {
			err = cluster.Pause(ctx, 2*time.Millisecond)
			if time.Since(began) > patience {
				err = errors.New("the file does not contain the new instance")
			}
			text, _ = os.ReadFile(file) // it does not exist at first
		}
		if err != nil {
			return err
		}
		times = append(times, time.Since(began))
	}
	times = slices.Sorted(slices.Values(times[1:])) // the first includes the start of the command
	fmt.Printf("%d instances: median %v, maximum %v\n", instances, times[changes/2].Round(time.Millisecond), times[changes-1].Round(time.Millisecond))
	return nil
}
