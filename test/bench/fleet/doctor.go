package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// doctor returns an error unless 'concord doctor' exits with 0 within the given time.
func (s *concordStore) doctor(ctx context.Context, within time.Duration) error {
	deadline := time.Now().Add(within)
	for {
		_, err := s.command(ctx, "doctor")
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if err := cluster.Pause(ctx, 2*time.Second); err != nil {
			return err
		}
	}
}

// findings describes all findings since the start of the cluster, also those that have ended or
// need no action.
func (s *concordStore) findings(ctx context.Context) ([]string, error) {
	// A current problem causes an exit code, but the output is then still complete.
	output, commandErr := s.command(ctx, "doctor", "--since", "1d", "--output", "json")
	var diagnosis kv.Diagnosis
	if err := json.Unmarshal([]byte(output), &diagnosis); err != nil {
		return nil, fmt.Errorf("decode the findings: %w (%v)", err, commandErr)
	}
	var lines []string
	for _, f := range diagnosis.Findings {
		state := "current"
		if f.Ended != 0 {
			state = "ended"
		}
		lines = append(lines, fmt.Sprintf("%s (%s, %s): %s", f.Kind, f.Severity, state, f.Problem))
	}
	return lines, nil
}
