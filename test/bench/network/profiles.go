package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

const profileDuration = 10 * time.Second

var betweenWords = regexp.MustCompile(`[^a-z0-9]+`)

// saveProfiles repeats the benchmark of a row while the leader and one follower record a CPU
// profile, and writes both profiles to s.profiles.
func (s *settings) saveProfiles(ctx context.Context, r releaseRow, c *servers) error {
	if err := os.MkdirAll(s.profiles, 0o755); err != nil {
		return err
	}
	leader := c.leader(ctx)
	if leader < 0 {
		return errors.New("no member is the leader")
	}
	endpoints := map[string]string{"leader": c.endpoints[leader]}
	if len(c.endpoints) > 1 {
		endpoints["follower"] = c.endpoints[(leader+1)%len(c.endpoints)]
	}
	token, err := c.rootToken(ctx)
	if err != nil {
		return err
	}
	row := betweenWords.ReplaceAllString(strings.ToLower(r.name), "-")
	saved := make(chan error, len(endpoints))
	for role, endpoint := range endpoints {
		file := filepath.Join(s.profiles, fmt.Sprintf("%s.%s-of-%d.pprof", row, role, len(c.endpoints)))
		go func() { saved <- c.saveProfile(ctx, endpoint, token, file) }()
	}
	for err == nil && len(saved) < len(endpoints) {
		_, err = r.measure(ctx, c)
	}
	for range endpoints {
		err = errors.Join(err, <-saved)
	}
	return err
}

// rootToken logs in as rootAccount. It returns "" if the cluster has no authentication.
func (c *servers) rootToken(ctx context.Context) (string, error) {
	if c.certificates == nil {
		return "", nil
	}
	login, err := c.conns[0].Authenticate(ctx, rootAccount.name, rootAccount.password)
	if err != nil {
		return "", err
	}
	return login.Token, nil
}

func (c *servers) saveProfile(ctx context.Context, endpoint, token, file string) error {
	url := fmt.Sprintf("%s/debug/pprof/profile?seconds=%.0f", endpoint, profileDuration.Seconds())
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{
		Transport: &http.Transport{TLSClientConfig: c.clientTLS(), DisableKeepAlives: true},
		Timeout:   profileDuration + time.Minute,
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, response.Status, body)
	}
	log.Printf("writing %s", file)
	return os.WriteFile(file, body, 0o644)
}
