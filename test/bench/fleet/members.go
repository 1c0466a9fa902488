package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// members contains the three processes of a store, and reads their HTTP pages.
type members struct {
	*cluster.Cluster
	settings *settings
	dir      string
	tls      *tls.Config // for clients
	http     *http.Client
	groups   []cpuGroup
	token    string // for the HTTP pages; empty if they need none
}

// newMembers lays out a cluster in a new directory, but does not start it.
func newMembers(s *settings, name string) (*members, error) {
	authority, err := os.ReadFile(s.keyFile("ca.pem"))
	if err != nil {
		return nil, err
	}
	c := &members{settings: s, dir: filepath.Join(s.Dir, name), tls: &tls.Config{RootCAs: x509.NewCertPool()}}
	c.tls.RootCAs.AppendCertsFromPEM(authority)
	c.http = &http.Client{Transport: &http.Transport{TLSClientConfig: c.tls.Clone()}, Timeout: timeout}
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		return nil, err
	}
	if c.Cluster, err = cluster.New(cluster.Config{Program: s.Program, Dir: c.dir, Size: 3, Timeout: timeout}); err != nil {
		return nil, err
	}
	for _, m := range c.Members {
		if err := c.configure(m); err != nil {
			c.close()
			return nil, err
		}
	}
	return c, nil
}

// configure sets the environment of a member, and its cgroup or its priority.
func (c *members) configure(m *cluster.Member) (err error) {
	s := c.settings
	env := os.Environ()
	if s.profiles != "" {
		env = append(env, "GODEBUG=memprofilerate=16384")
	}
	var group cpuGroup
	if s.memberCores > 0 {
		if group, err = newCPUGroup(float64(s.memberCores) / float64(s.slowdown)); err != nil {
			return err
		}
		c.groups = append(c.groups, group)
		env = append(env, fmt.Sprint("GOMAXPROCS=", s.memberCores))
	}
	m.BeforeStart = func(cmd *exec.Cmd) {
		cmd.Env = env
		if group != "" {
			group.enter(cmd)
		} else {
			lowerPriority(cmd, s.memberNice)
		}
	}
	return nil
}

// close kills the members, and removes their cgroups.
func (c *members) close() {
	c.Close()
	for _, group := range c.groups {
		_ = os.Remove(string(group)) // an empty cgroup does no harm
	}
}

func (c *members) running() []*cluster.Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *cluster.Member) bool { return m.Process == nil })
}

// page returns an HTTP page of a member.
func (c *members) page(ctx context.Context, m *cluster.Member, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+m.ClientAddr+path, nil)
	if err != nil {
		return "", err
	}
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s: %s", path, m.Name, response.Status, body)
	}
	return string(body), err
}

// leader waits until a member is the leader, and returns it.
func (c *members) leader(ctx context.Context) (leader *cluster.Member, err error) {
	err = cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		for _, m := range c.running() {
			metrics, err := c.page(ctx, m, "/metrics")
			if err == nil && strings.Contains(metrics, "\netcd_server_is_leader 1\n") {
				leader = m
				return nil
			}
		}
		return errors.New("no member is the leader")
	})
	return leader, err
}

// saveProfiles writes the profiles of each member to files whose paths start with prefix.
func (c *members) saveProfiles(ctx context.Context, prefix string) error {
	pages := map[string]string{"heap": "heap?gc=1", "goroutine": "goroutine", "cpu": "profile?seconds=5"}
	for _, m := range c.Members {
		for name, page := range pages {
			profile, err := c.page(ctx, m, "/debug/pprof/"+page)
			if err != nil {
				return err
			}
			if err := os.WriteFile(fmt.Sprintf("%s-%s-%s.pprof", prefix, m.Name, name), []byte(profile), 0o644); err != nil {
				return err
			}
		}
	}
	return nil
}
