//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	nginxURL   = "http://127.0.0.1:8000/"
	haproxyURL = "http://127.0.0.1:8001/"
	// haproxyHold is the default time for which HAProxy keeps its servers after a DNS error.
	haproxyHold = 30 * time.Second
)

// proxyFaults tests the example configurations in deploy/nginx and deploy/haproxy. The proxies must
// honor the weights of service instances, and handle failures as the examples describe.
func (t *test) proxyFaults(ctx context.Context) error {
	var in [3]*instance
	for i := range in {
		var err error
		if in[i], err = t.startInstance("web", byTest); err != nil {
			return err
		}
	}
	put := func(id, address string, weight int, check *service.Check) error {
		web := service.Instance{Service: "web", ID: id, Address: address, Port: instancePort, Weight: weight, Check: check}
		_, err := service.Put(ctx, t.Client, web, time.Hour)
		return err
	}
	remove := func(id string) error { return service.Deregister(ctx, t.Client, "web", id) }
	return runSteps(
		step{"the proxies use the weights 256 and 768", func() error {
			err := errors.Join(put("a", in[0].addr, 256, nil), put("b", in[1].addr, 768, nil), t.startNginx(), t.startHAProxy())
			return errors.Join(err, awaitProxies(ctx, patience, func(url string) error { return checkShare(ctx, url, in[1].addr, 0.75) }))
		}},
		step{"an unknown host name does not delay other changes", func() error {
			return errors.Join(put("gone", "gone.invalid", 1, nil), put("c", in[2].addr, 256, nil), remove("b"), awaitBackends(ctx, in[0], in[2]))
		}},
		step{"the command for nginx repeats a failed check", func() error {
			return errors.Join(remove("gone"), t.failNginxCheck(ctx, in[1].addr, func() error { return put("b", in[1].addr, 256, nil) }),
				awaitBackends(ctx, in[:]...))
		}},
		step{"no request fails while a crashed instance is registered", func() error {
			return errors.Join(in[2].end(syscall.SIGKILL), checkShare(ctx, nginxURL, in[2].addr, 0), checkShare(ctx, haproxyURL, in[2].addr, 0))
		}},
		step{"the proxies keep the instances while no member runs", func() error {
			if err := errors.Join(remove("c"), awaitBackends(ctx, in[:2]...)); err != nil {
				return err
			}
			for _, m := range t.Members {
				m.Kill()
			}
			return errors.Join(cluster.Pause(ctx, haproxyHold+10*time.Second), awaitBackends(ctx, in[:2]...), t.Start(ctx))
		}},
		step{"the proxies stop using the last instance when its check fails", func() error {
			closedPort := &service.Check{URL: "tcp://" + in[0].addr + ":1", Interval: 200 * time.Millisecond}
			err := errors.Join(remove("b"), awaitBackends(ctx, in[0]), put("a", in[0].addr, 256, closedPort), t.awaitAnswer(ctx, "web", answer{}))
			return errors.Join(err, awaitProxies(ctx, haproxyHold/2, func(url string) error {
				if body, err := get(ctx, url); err == nil || !strings.Contains(err.Error(), ": 50") {
					return fmt.Errorf("%s returned %q and the error %v, want the status 502 or 503", url, body, err)
				}
				return nil
			}))
		}},
	)
}

// awaitProxies waits until the given check succeeds for the URL of nginx and for the URL of
// HAProxy.
func awaitProxies(ctx context.Context, timeout time.Duration, check func(url string) error) error {
	return cluster.Retry(ctx, timeout, func(context.Context) error { return errors.Join(check(nginxURL), check(haproxyURL)) })
}

func awaitBackends(ctx context.Context, want ...*instance) error {
	return awaitProxies(ctx, patience, func(url string) error { return checkProxy(ctx, url, addrsOf(want)) })
}

// checkShare checks that all requests to a proxy succeed, and that the service instance at addr
// receives the given fraction of them.
func checkShare(ctx context.Context, url, addr string, share float64) error {
	const requests, tolerance = 100, 5
	got := 0
	for range requests {
		body, err := get(ctx, url)
		if err != nil {
			return err
		}
		if body == addr {
			got++
		}
	}
	if want := int(share * requests); got < want-tolerance || got > want+tolerance {
		return fmt.Errorf("%s forwarded %d of %d requests to %s, want %d", url, got, requests, addr, want)
	}
	return nil
}

// failNginxCheck tests that nginx.conf is not updated while nginx's configuration check fails. The
// callback must register a new service instance at addr.
func (t *test) failNginxCheck(ctx context.Context, addr string, register func() error) error {
	const invalid = "/etc/nginx/conf.d/invalid.conf"
	if err := errors.Join(os.WriteFile(invalid, []byte("invalid;"), 0o644), register()); err != nil {
		return err
	}
	err := cluster.Retry(ctx, patience, func(context.Context) error {
		log, err := os.ReadFile(filepath.Join(t.dir, "nginx.log"))
		if err == nil && !strings.Contains(string(log), "--check has failed") {
			err = errors.New("want a failed check while the configuration of nginx is invalid")
		}
		return err
	})
	if config, _ := os.ReadFile("/etc/nginx/nginx.conf"); strings.Contains(string(config), addr+":") {
		err = errors.New("the file was replaced after a failed check")
	}
	return errors.Join(err, os.Remove(invalid))
}
