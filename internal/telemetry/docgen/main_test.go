package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	files, err := generate()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		got, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(string(want), string(got)); diff != "" {
			t.Errorf("%s is outdated; run 'go generate ./internal/telemetry/...' (-want +got):\n%s", name, diff)
		}
	}
}

// The metrics of the process and of the Go runtime also exist in the jobs of other programs.
func TestAllJobsAreOnlyThoseOfConcord(t *testing.T) {
	data, err := dashboardJSON()
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Templating struct {
			List []struct{ Name, AllValue string }
		}
	}
	if err := json.Unmarshal(data, &board); err != nil {
		t.Fatal(err)
	}
	if job := board.Templating.List[1]; job.Name != "job" || job.AllValue != "" {
		t.Errorf("got the variable %+v, want job without an allValue, so that Grafana uses the listed jobs", job)
	}
}
