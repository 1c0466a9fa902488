//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// realClient is a program that finds the instances of the service "web".
type realClient struct {
	name string
	// find returns a text that contains the addresses of the service instances that this client
	// currently uses.
	find func(context.Context) (string, error)
}

var realClients = []realClient{
	{"dig", findWithDig},
	{"getent", findWithGetent},
	{"Go", findWithGo},
	{"resolved", func(context.Context) (string, error) { return dig("@127.0.0.53", "v2.web.service.concord") }},
	{"CoreDNS", func(context.Context) (string, error) {
		return dig("@127.0.0.1", "-p", forwarderPort, "web.service.concord")
	}},
	{"Prometheus", findWithPrometheus},
	{"nginx", findWithNginx},
	{"HAProxy", findWithHAProxy},
}

// forwarderPort is the port of the CoreDNS that forwards queries to the members.
const forwarderPort = "1053"

// clients is a test of service discovery with real client programs. It kills each member in turn,
// while service instances start, exit and crash. After each change, every client program must use
// all running instances and no others.
func (t *test) clients(ctx context.Context) error {
	running, err := t.startService(ctx, "web", 4)
	if err != nil {
		return err
	}
	if err := errors.Join(t.startResolvers(), t.startPrometheus(), t.startNginx(), t.startHAProxy()); err != nil {
		return err
	}
	fmt.Printf("seconds until each client uses exactly the running instances (TTL %v)\n%-34s", t.ttl, "")
	for _, c := range realClients {
		fmt.Printf(" %10s", c.name)
	}
	fmt.Println()
	if err := awaitClients(ctx, "start", running); err != nil {
		return err
	}
	for _, m := range t.Members {
		m.Kill()
		if running, err = t.addInstances(ctx, running, 2); err != nil {
			return err
		}
		if err := errors.Join(running[0].end(syscall.SIGTERM), running[1].end(syscall.SIGKILL)); err != nil {
			return err
		}
		running = running[2:]
		if err := errors.Join(awaitClients(ctx, "kill -9 of "+m.Name+" and of an instance", running), t.Start(ctx)); err != nil {
			return err
		}
	}
	if err := errors.Join(endAll(running, syscall.SIGTERM), awaitClients(ctx, "exit of all instances", nil)); err != nil {
		return err
	}
	// With 40 instances, a DNS response exceeds 512 bytes for A records and 1,232 bytes for SRV.
	if running, err = t.addInstances(ctx, nil, 40); err != nil {
		return err
	}
	return errors.Join(awaitClients(ctx, "start of 40 instances", running), t.checkLargeService(ctx))
}

// addInstances starts n instances, one after another.
func (t *test) addInstances(ctx context.Context, running []*instance, n int) ([]*instance, error) {
	for range n {
		in, err := t.startInstance("web", byCommand)
		if err == nil {
			err = awaitRegistered(ctx, in)
		}
		if err != nil {
			return nil, err
		}
		running = append(running, in)
	}
	return running, nil
}

var instanceAddr = regexp.MustCompile(`\b10\.1\.\d+\.\d+`)

// addrsIn returns the addresses of service instances that occur in a text, sorted and without
// duplicates.
func addrsIn(text string) []string {
	return slices.Compact(slices.Sorted(slices.Values(instanceAddr.FindAllString(text, -1))))
}

// awaitClients measures the time until each client program uses exactly the running instances.
func awaitClients(ctx context.Context, event string, running []*instance) error {
	began, want := time.Now(), addrsOf(running)
	times, errs := make([]time.Duration, len(realClients)), make([]error, len(realClients))
	var group sync.WaitGroup
	for i, c := range realClients {
		group.Go(func() {
			errs[i] = cluster.Retry(ctx, patience, func(context.Context) error {
				// Do not use the context that Retry passes in. That context can expire during the
				// last attempt, and the timeout error would hide the real problem.
				ctx, cancel := context.WithTimeout(ctx, patience)
				defer cancel()
				text, err := c.find(ctx)
				if got := addrsIn(text); err != nil || !slices.Equal(got, want) {
					_ = cluster.Pause(ctx, 200*time.Millisecond) // limits the number of started processes
					return errors.Join(fmt.Errorf("%s: %s uses %v, want %v", event, c.name, got, want), err)
				}
				return nil
			})
			times[i] = time.Since(began)
		})
	}
	group.Wait()
	fmt.Printf("%-34s", event)
	for _, d := range times {
		fmt.Printf(" %10.1f", d.Seconds())
	}
	fmt.Println()
	return errors.Join(errs...)
}

// startResolvers configures dnsmasq, systemd-resolved and CoreDNS as 'concord dns setup' describes,
// and starts them. In the sandbox, /etc/resolv.conf points to dnsmasq.
func (t *test) startResolvers() error {
	corefile := filepath.Join(t.dir, "Corefile")
	files := map[string]string{
		"/etc/passwd": "root:x:0:0:::\nnobody:x:65534:65534:::\nsystemd-resolve:x:990:990:::\n",
		"/etc/group":  "root:x:0:\nnogroup:x:65534:\nsystemd-resolve:x:990:\n",
	}
	for resolver, path := range map[string]string{
		"dnsmasq": "/etc/dnsmasq.d/concord.conf", "systemd-resolved": "/etc/systemd/resolved.conf.d/concord.conf", "coredns": corefile,
	} { // the order has no effect
		text, err := cluster.Run("concord", "dns", "setup", resolver, "--dns-addr", strings.Join(memberAddrs(dnsPort), ","))
		if err != nil {
			return err
		}
		files[path] = text + "\n"
	}
	if err := errors.Join(writeFiles(files), os.MkdirAll("/run/systemd", 0o755)); err != nil {
		return err
	}
	for _, command := range [][]string{
		{
			"dnsmasq", "--keep-in-foreground", "--log-facility=-", "--log-queries", "--conf-file=/etc/dnsmasq.d/concord.conf", "--no-resolv",
			"--stop-dns-rebind", "--bind-interfaces", "--listen-address=127.0.0.1",
		},
		{"systemd-resolved"},
		{"coredns", "-conf", corefile, "-dns.port", forwarderPort},
	} {
		if _, err := t.start(command[0], command[0], command[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// dig returns the output of dig if the response code is NOERROR or NXDOMAIN.
func dig(args ...string) (string, error) {
	out, err := cluster.Run("dig", append(args, "+timeout=1", "+tries=2")...)
	if err == nil && !strings.Contains(out, "status: NOERROR") && !strings.Contains(out, "status: NXDOMAIN") {
		err = errors.New(out)
	}
	return out, err
}

// findWithDig queries the SRV records directly from the first member that responds. The addresses
// are in the additional section.
func findWithDig(context.Context) (out string, err error) {
	for _, server := range memberAddrs(dnsPort) {
		host, port, _ := net.SplitHostPort(server)
		if out, err = dig("@"+host, "-p", port, "_web._tcp.service.concord", "SRV"); err == nil {
			break
		}
	}
	return out, err
}

// findWithGetent resolves the service with the C library.
func findWithGetent(context.Context) (string, error) {
	const notFound = 2
	out, err := cluster.Run("getent", "hosts", "web.service.concord")
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == notFound {
		return "", nil
	}
	return out, err
}

// findWithGo resolves the SRV records, and then the address of each target.
func findWithGo(ctx context.Context) (text string, _ error) {
	resolver := &net.Resolver{PreferGo: true}
	_, records, err := resolver.LookupSRV(ctx, "web", "tcp", "service.concord")
	if dnsErr := new(net.DNSError); err != nil && !(errors.As(err, &dnsErr) && dnsErr.IsNotFound) {
		return "", err
	}
	for _, record := range records {
		addrs, err := resolver.LookupHost(ctx, record.Target)
		if err != nil || record.Port != instancePort {
			return "", errors.Join(fmt.Errorf("invalid record %+v", record), err)
		}
		text += fmt.Sprintln(addrs)
	}
	return text, nil
}

// checkLargeService checks that libc's resolver returns all 1,000 addresses of a large service.
func (t *test) checkLargeService(ctx context.Context) error {
	const size = 1000
	var group errgroup.Group
	group.SetLimit(50)
	for i := range size {
		group.Go(func() error {
			in := service.Instance{Service: "large", Address: fmt.Sprintf("10.1.%d.%d", 100+i/250, 1+i%250), Port: instancePort}
			_, err := service.Put(ctx, t.Client, in, time.Hour)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return runSteps(step{"getent returns 1,000 addresses of one service", func() error {
		return cluster.Retry(ctx, patience, func(context.Context) error {
			out, err := cluster.Run("getent", "ahostsv4", "large.service.concord")
			if got := len(addrsIn(out)); err == nil && got != size {
				err = fmt.Errorf("getent returned %d addresses, want %d", got, size)
			}
			return err
		})
	}}, step{"dig returns the service at an address, and the address of a member", func() error {
		out, err := cluster.Run("dig", "@10.0.0.1", "-p", dnsPort, "+short", "-x", "10.1.100.1", "n2.node.concord")
		if want := "large.service.concord.\n10.0.0.2"; err == nil && out != want {
			err = fmt.Errorf("got %q, want %q", out, want)
		}
		return err
	}})
}
