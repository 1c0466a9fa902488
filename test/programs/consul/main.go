// Command consul copies keys from a real Consul with 'concord import consul', and with 'consul kv
// export' and 'concord load'. It installs Consul from conda-forge, and needs micromamba for this.
//
//	go -C test/programs run ./consul
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

const token = "7d1c0a52-0000-4000-8000-000000000001"

// agentConfig configures a Consul agent that denies requests without the test's token, and contacts
// no other host.
const agentConfig = `{"disable_update_check": true, "log_level": "warn", "primary_datacenter": "dc1",
	"ports": {"http": %s, "server": %s, "serf_lan": %s, "serf_wan": -1, "dns": -1, "grpc": -1},
	"acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": "` + token + `", "agent": "` + token + `"}}}`

type test struct {
	cluster.Workspace
	consul                 string // the program
	consulAddr, memberAddr string
	want                   map[string]string
}

func main() {
	var t test
	t.AddFlags()
	flag.StringVar(&t.consul, "consul", "", "consul program (default: install it from conda-forge)")
	flag.Parse()
	if err := t.run(context.Background()); err != nil {
		fmt.Fprintf(os.Stderr, "consul: %v (data and logs are in %s)\n", err, t.Dir)
		os.Exit(1)
	}
}

func (t *test) run(ctx context.Context) error {
	if err := t.Prepare(ctx); err != nil {
		return err
	}
	if t.consul == "" {
		prefix := filepath.Join(t.Dir, "conda")
		if _, err := cluster.Run("micromamba", "create", "-y", "-p", prefix, "-c", "conda-forge", "consul=1.7"); err != nil {
			return err
		}
		t.consul = filepath.Join(prefix, "bin", "consul")
	}
	if err := t.withServers(ctx); err != nil {
		return err
	}
	return t.Remove()
}

func (t *test) withServers(ctx context.Context) error {
	const gossip = 2
	var addrs [4]string
	var ports []any
	for i := range addrs {
		addr, release, err := loopback.Reserve()
		if err != nil {
			return err
		}
		if i == gossip {
			release() // the reservation is a UDP socket, and Consul needs this port also for UDP
		}
		defer release()
		_, port, _ := net.SplitHostPort(addr)
		addrs[i], ports = addr, append(ports, port)
	}
	t.consulAddr, t.memberAddr = addrs[0], addrs[3]
	host, _, _ := net.SplitHostPort(t.consulAddr)
	config := filepath.Join(t.Dir, "consul.json")
	if err := os.WriteFile(config, fmt.Appendf(nil, agentConfig, ports[:3]...), 0o600); err != nil {
		return err
	}
	for name, cmd := range map[string]*exec.Cmd{ // the order has no effect
		"consul":  exec.Command(t.consul, "agent", "-dev", "-bind", host, "-client", host, "-config-file", config),
		"concord": exec.Command(t.Program, "serve", "--data-dir", filepath.Join(t.Dir, "data"), "--client-addr", t.memberAddr, "--dns-addr", "off"),
	} {
		p, err := cluster.Start(cmd, filepath.Join(t.Dir, name+".log"))
		if err != nil {
			return err
		}
		defer p.Kill()
	}
	if err := t.fill(ctx); err != nil {
		return fmt.Errorf("write keys to Consul: %w", err)
	}
	return t.copyKeys(ctx)
}

func (t *test) put(ctx context.Context, path, query, body string) ([]byte, error) {
	address := url.URL{Scheme: "http", Host: t.consulAddr, Path: path, RawQuery: query}
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, address.String(), strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("X-Consul-Token", token)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("PUT %s: %s: %s", path, response.Status, data)
	}
	return data, err
}

func (t *test) fill(ctx context.Context) error {
	var session struct{ ID string }
	err := cluster.Retry(ctx, time.Minute, func(ctx context.Context) error {
		data, err := t.put(ctx, "/v1/session/create", "", "{}")
		return errors.Join(err, json.Unmarshal(data, &session))
	})
	if err != nil {
		return err
	}
	t.want = map[string]string{
		"app/": "", "app/empty": "", "app/binary": "\x00\xff\r\n", "app/large": strings.Repeat("x", 512<<10), "app/flagged": "1", "app/leader": "n1",
		"odd ?#%é/{\"a\"}\\<": "true",
	}
	for i := range 1000 {
		t.want[fmt.Sprint("many/", i)] = fmt.Sprint(i)
	}
	queries := map[string]string{"app/flagged": "flags=18446744073709551615", "app/leader": "acquire=" + session.ID}
	for key, value := range t.want { // the order has no effect
		if _, err := t.put(ctx, "/v1/kv/"+key, queries[key], value); err != nil {
			return err
		}
	}
	return nil
}

func (t *test) copyKeys(ctx context.Context) error {
	c, err := client.New(client.Config{Endpoints: []string{t.memberAddr}, Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer c.Close()
	for _, step := range []struct {
		command, output string
		complete        bool // Concord has all keys afterwards
	}{
		{"CONSUL_HTTP_TOKEN= concord import consul $CONSUL_HTTP_ADDR || echo failed", "Nothing was written", false},
		{"concord import consul $CONCORD_ENDPOINTS || echo failed", "not from Consul", false},
		{"concord import consul $CONSUL_HTTP_ADDR --prefix 'odd ?#%'", "1 written", false},
		{"concord import consul $CONSUL_HTTP_ADDR", "flags of 1 key:\n           app/flagged\nnot copied the sessions of 1 key,", true},
		{"concord import consul http://$CONSUL_HTTP_ADDR/", "0 written, 1007 unchanged", true},
		{"concord del --all && consul kv export | concord load -", "flags of 1 key of Consul", true},
		{"concord del --all && consul kv export > export.json && concord load export.json", "OK, 1007", true},
		{"concord dump --prefix app/ old && concord apply -f old --prefix app/ --adopt", "adopts app/binary", true},
	} {
		cmd := exec.CommandContext(ctx, "sh", "-c", `concord() { "$CONCORD" "$@"; }; consul() { "$CONSUL" "$@"; }; `+step.command)
		cmd.Dir, cmd.Env = t.Dir, []string{
			"CONCORD=" + t.Program, "CONSUL=" + t.consul, "CONCORD_ENDPOINTS=" + t.memberAddr, "CONSUL_HTTP_ADDR=" + t.consulAddr,
			"CONSUL_HTTP_TOKEN=" + token,
		}
		out, err := cmd.CombinedOutput()
		fmt.Printf("$ %s\n%s", step.command, out)
		if err != nil || !bytes.Contains(out, []byte(step.output)) {
			return fmt.Errorf("got the error %v, want the output %q", err, step.output)
		}
		res, err := c.Range(ctx, kv.Range{Key: []byte("a"), End: []byte{0}})
		got := map[string]string{}
		for _, k := range res.KVs {
			got[string(k.Key)] = string(k.Value)
		}
		if err != nil || maps.Equal(got, t.want) != step.complete {
			return fmt.Errorf("got %d of %d keys and the error %v; want equal keys: %v", len(got), len(t.want), err, step.complete)
		}
	}
	fmt.Println("passed")
	return nil
}
