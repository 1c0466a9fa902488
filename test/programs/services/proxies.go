//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// prometheusConfig uses one service discovery URL, whose host name resolves to all members. With
// one URL per member, Prometheus would keep stale targets from a stopped member.
const prometheusConfig = `scrape_configs:
  - job_name: web
    scrape_interval: 1s
    http_sd_configs:
      - url: http://` + clusterHost + `:2379/v1/services/web?format=prometheus
        refresh_interval: 1s
`

func (t *test) startPrometheus() error {
	hosts, config := "127.0.0.1 localhost\n", filepath.Join(t.dir, "prometheus.yml")
	for _, addr := range memberAddrs(clientPort) {
		host, _, _ := net.SplitHostPort(addr)
		hosts += host + " " + clusterHost + "\n"
	}
	if err := writeFiles(map[string]string{"/etc/hosts": hosts, config: prometheusConfig}); err != nil {
		return err
	}
	_, err := t.start("prometheus", "prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(t.dir, "prometheus"),
		"--web.listen-address=127.0.0.1:9090")
	return err
}

// findWithPrometheus returns the targets that Prometheus reports as up. For each target, the result
// of the last scrape must agree with the state of the instance in Concord.
func findWithPrometheus(ctx context.Context) (string, error) {
	body, err := get(ctx, "http://127.0.0.1:9090/api/v1/targets")
	if err != nil {
		return "", err
	}
	var response struct {
		Data struct {
			ActiveTargets []struct {
				ScrapeURL, Health string
				DiscoveredLabels  map[string]string
			}
		}
	}
	err = json.Unmarshal([]byte(body), &response)
	var running []string
	for _, target := range response.Data.ActiveTargets {
		switch state := target.DiscoveredLabels["__meta_concord_state"]; {
		case target.Health != state:
			err = fmt.Errorf("the target %s is %s, and its instance is %s", target.ScrapeURL, target.Health, state)
		case state == "up":
			running = append(running, target.ScrapeURL)
		}
	}
	return fmt.Sprint(running), err
}

// nginxSandbox is the part of nginx's configuration that avoids Debian's default directories, which
// do not exist in the test's sandbox.
const nginxSandbox = `access_log off;
client_body_temp_path /run/nginx-body;
proxy_temp_path /run/nginx-proxy;
fastcgi_temp_path /run/nginx-fastcgi;
uwsgi_temp_path /run/nginx-uwsgi;
scgi_temp_path /run/nginx-scgi;
`

// startNginx follows the instructions in deploy/nginx.
func (t *test) startNginx() error {
	if err := errors.Join(os.RemoveAll("/etc/nginx"), writeFiles(map[string]string{"/etc/nginx/conf.d/sandbox.conf": nginxSandbox})); err != nil {
		return err
	}
	return t.followExample("nginx", "deploy/nginx/nginx.conf.tmpl")
}

func findWithNginx(ctx context.Context) (string, error) {
	upstream, err := os.ReadFile("/etc/nginx/nginx.conf")
	if err != nil {
		return "", err
	}
	return string(upstream), checkProxy(ctx, "http://127.0.0.1:8000/", addrsIn(string(upstream)))
}

func (t *test) startHAProxy() error {
	_, err := t.start("haproxy", "haproxy", "-db", "-f", "deploy/haproxy/haproxy.cfg")
	return err
}

// findWithHAProxy returns the addresses of the backend servers that HAProxy reports as running.
func findWithHAProxy(ctx context.Context) (servers string, _ error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", "/run/haproxy.sock")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := fmt.Fprintln(conn, "show servers state web"); err != nil {
		return "", err
	}
	state, err := io.ReadAll(conn)
	const addrColumn, stateColumn, running = 4, 5, "2"
	for line := range strings.Lines(string(state)) {
		if columns := strings.Fields(line); len(columns) > stateColumn && columns[stateColumn] == running {
			servers += columns[addrColumn] + " "
		}
	}
	return servers, errors.Join(err, checkProxy(ctx, "http://127.0.0.1:8001/", addrsIn(servers)))
}

// checkProxy returns an error unless the requests to a proxy reach exactly the given instances.
func checkProxy(ctx context.Context, url string, want []string) error {
	return checkProxyWith(ctx, url, want, 3*len(want))
}

func checkProxyWith(ctx context.Context, url string, want []string, requests int) error {
	var responses string
	for range requests {
		body, err := get(ctx, url)
		if err != nil {
			return err
		}
		responses += body + " "
	}
	if got := addrsIn(responses); !slices.Equal(got, want) {
		return fmt.Errorf("the proxy %s forwarded requests to %v, but its configured backends are %v", url, got, want)
	}
	return nil
}

func get(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s", url, response.Status)
	}
	return string(body), err
}
