//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// prometheusAddr is the address of Prometheus in the test's network namespace.
const prometheusAddr = "127.0.0.1:9090"

// Patterns for the durations in the Prometheus alert rules, which this program shortens.
var (
	forPattern  = regexp.MustCompile(`(?m)^( +for:) \S+$`)
	ratePattern = regexp.MustCompile(`\[(5|15)m\]`)
)

// startPrometheus starts Prometheus, which scrapes the members and evaluates the rules.
func (c *testCluster) startPrometheus() (*cluster.Process, error) {
	rules, err := os.ReadFile(c.rules)
	if err != nil {
		return nil, err
	}
	rules = ratePattern.ReplaceAll(forPattern.ReplaceAll(rules, []byte("$1 2s")), []byte("[15s]"))
	var config strings.Builder
	config.WriteString("global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}\nrule_files: [rules.yaml]\nscrape_configs:\n  - job_name: concord\n    static_configs:\n")
	for _, m := range c.Members {
		fmt.Fprintf(&config, "      - {targets: ['%s'], labels: {instance: %s}}\n", m.ClientAddr, m.Name)
	}
	dir := filepath.Join(c.Dir, "prometheus")
	err = errors.Join(os.MkdirAll(dir, 0o700),
		os.WriteFile(filepath.Join(dir, "rules.yaml"), rules, 0o600),
		os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config.String()), 0o600))
	if err != nil {
		return nil, err
	}
	args := []string{"--config.file=" + filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path=" + filepath.Join(dir, "data"), "--web.listen-address=" + prometheusAddr}
	if c.native {
		args = append(args, "--enable-feature=native-histograms")
	}
	return cluster.Start(exec.Command("prometheus", args...), filepath.Join(c.Dir, "prometheus.log"))
}

func getPage(ctx context.Context, url string) (code int, text string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}

// firingAlerts returns the labels of all firing alerts except ConcordDiskFilling. This alert
// predicts the disk usage from the last hour, so it is wrong in a short test.
func firingAlerts(ctx context.Context) (alerts []map[string]string, err error) {
	var response struct {
		Data struct {
			Alerts []struct {
				Labels map[string]string `json:"labels"`
				State  string            `json:"state"`
			} `json:"alerts"`
		} `json:"data"`
	}
	_, text, err := getPage(ctx, "http://"+prometheusAddr+"/api/v1/alerts")
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal([]byte(text), &response); err != nil {
		return nil, fmt.Errorf("decode the alerts of Prometheus: %w: %s", err, text)
	}
	for _, a := range response.Data.Alerts {
		if a.State == "firing" && a.Labels["alertname"] != "ConcordDiskFilling" {
			alerts = append(alerts, a.Labels)
		}
	}
	return alerts, nil
}

func (a alert) matches(labels map[string]string) bool {
	for name, value := range a.labels {
		if labels[name] != value {
			return false
		}
	}
	return labels["alertname"] == a.name
}

// checkScrapes returns an error if the last scrape of a member failed.
func checkScrapes(ctx context.Context) error {
	_, text, err := getPage(ctx, "http://"+prometheusAddr+"/api/v1/query?query=sum(up)")
	if err == nil && !strings.Contains(text, fmt.Sprintf(`"%d"]`, memberCount)) {
		err = fmt.Errorf("the result of the Prometheus query sum(up) is not the number of members: %s", text)
	}
	return err
}

// waitHealthy waits until all members are ready without warnings, and no alert fires.
func (c *testCluster) waitHealthy(ctx context.Context) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		for _, m := range c.Members {
			code, text, err := getPage(ctx, "http://"+m.ClientAddr+"/readyz?verbose")
			if err != nil {
				return err
			}
			if code != http.StatusOK || strings.Contains(text, "[!]") {
				return fmt.Errorf("/readyz of %s: status %d: %s", m.Name, code, text)
			}
		}
		if err := checkScrapes(ctx); err != nil {
			return err
		}
		alerts, err := firingAlerts(ctx)
		if c.kills > 1 { // the second crash of a member remains a finding for 15 minutes
			alerts = slices.DeleteFunc(alerts, func(labels map[string]string) bool { return labels["kind"] == "crash" })
		}
		if err == nil && len(alerts) > 0 {
			err = fmt.Errorf("alerts fire: %v", alerts)
		}
		return err
	})
}

// waitForReports waits for all alerts and status texts that a fault must cause. It prints how
// long after the start of the fault each of them appeared.
func (c *testCluster) waitForReports(ctx context.Context, f *fault, start time.Time) error {
	print := func(source, text string) {
		fmt.Printf("  %6.1f s  %-38s %s\n", time.Since(start).Seconds(), source, text)
	}
	missing := f.alerts
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		firing, err := firingAlerts(ctx)
		if err != nil {
			return err
		}
		missing = slices.DeleteFunc(missing, func(a alert) bool {
			fires := slices.ContainsFunc(firing, a.matches)
			if fires {
				print(a.name, fmt.Sprint("fires ", a.labels))
			}
			return fires
		})
		if len(missing) > 0 {
			return fmt.Errorf("missing alerts: %v; firing alerts: %v", missing, firing)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if f.readyzOf == nil {
		return nil
	}
	err = cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		code, text, err := getPage(ctx, "http://"+f.readyzOf.ClientAddr+"/readyz?verbose")
		if err != nil {
			return err
		}
		line, found := findLine(text, f.readyz)
		if wantError := strings.HasPrefix(f.readyz, "[-]"); !found || wantError != (code != http.StatusOK) {
			return fmt.Errorf("/readyz of %s: status %d: %s\nwant a line with %q", f.readyzOf.Name, code, text, f.readyz)
		}
		print(fmt.Sprintf("/readyz of %s: status %d", f.readyzOf.Name, code), line)
		return nil
	})
	if err != nil {
		return err
	}
	for _, command := range [][]string{{"cluster", "status"}, {"top", "--once"}} {
		err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
			args := append(command, "--endpoints", f.statusOf.ClientAddr)
			// Without a majority, "cluster status" and "top" fail, but they still print the status.
			out, err := exec.CommandContext(ctx, c.Program, args...).CombinedOutput()
			line, found := findLine(string(out), f.status)
			if !found {
				return fmt.Errorf("output of concord %v (error %v): %s\nwant a line with %q", args, err, out, f.status)
			}
			print(strings.Join(command, " "), line)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func findLine(text, part string) (string, bool) {
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			return strings.TrimSpace(line), true
		}
	}
	return "", false
}
