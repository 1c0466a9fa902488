//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// busyHistograms matches the histograms that receive values while clients write.
var busyHistograms = regexp.MustCompile(`concord_(api|write_phase|log_write|log_sync|apply|peer_round_trip)_seconds`)

// checkDashboard runs each query of the Grafana dashboard. No query may fail, and a query that
// matches busyHistograms must return a number.
func (c *testCluster) checkDashboard(ctx context.Context) error {
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	data, err := os.ReadFile("deploy/grafana/concord.json")
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, &dashboard); err != nil {
		return err
	}
	if classic, err := hasNumber(ctx, "concord_log_write_seconds_count"); err != nil || classic == c.native {
		return fmt.Errorf("classic histograms exist in Prometheus: %v (query error: %v), want %v", classic, err, !c.native)
	}
	variables := strings.NewReplacer("$job", ".+", "$instance", ".+", "$__rate_interval", "15s")
	queries, histograms := 0, 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			query, busy := variables.Replace(target.Expr), busyHistograms.MatchString(target.Expr)
			err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
				found, err := hasNumber(ctx, query)
				if err == nil && busy && !found {
					return fmt.Errorf("no result: %s", query)
				}
				return err
			})
			if err != nil {
				return fmt.Errorf("panel %q: %w", panel.Title, err)
			}
			queries++
			if busy {
				histograms++
			}
		}
	}
	fmt.Printf("all %d queries of the dashboard are valid, and %d queries of histograms return numbers (native: %v)\n", queries, histograms, c.native)
	return nil
}

// hasNumber reports whether the result of a query contains a finite number.
func hasNumber(ctx context.Context, query string) (bool, error) {
	code, text, err := getPage(ctx, "http://"+prometheusAddr+"/api/v1/query?query="+url.QueryEscape(query))
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("query %s: %s", query, text)
	}
	return finiteValue.MatchString(text), err
}

// finiteValue matches a sample in a response of Prometheus whose value is not NaN or infinite.
var finiteValue = regexp.MustCompile(`"value":\[[0-9.]+,"-?[0-9]`)
