package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestCampaignFindsTheUntestedOperand(t *testing.T) {
	t.Chdir(t.TempDir())
	err := os.CopyFS(".", fstest.MapFS{
		"go.mod": {Data: []byte("module m")},
		"p/p.go": {Data: []byte("package p; func both(a, b bool) bool { if a && b { return true }; return false }")},
		"p/p_test.go": {Data: []byte(`package p; import "testing"
			func TestBoth(t *testing.T) { if !both(true, true) || both(true, false) || both(false, false) { t.Fail() } }`)},
	})
	if err != nil {
		t.Fatal(err)
	}
	mutants, err := sample([]string{"p"}, 1, 10)
	if err != nil {
		t.Fatal(err)
	}
	c := campaign{results: "results.txt", workDir: "work", limit: time.Minute, jobs: 2}
	if err := c.run(mutants); err != nil {
		t.Fatal(err)
	}
	outcomes, err := c.outcomes()
	survivors := slices.DeleteFunc(mutants, func(m mutant) bool { return outcomes[m.id] == failed })
	if err != nil || len(survivors) != 1 || survivors[0].condition() != "a" {
		t.Errorf("the survivors are %v (error: %v), want only the operand a", survivors, err)
	}
}

func TestLowScoreFails(t *testing.T) {
	for noticed, wantError := range map[int]bool{100: false, 64: false, 63: true, 0: true} {
		var mutants []mutant
		var lines strings.Builder
		for i := range 100 {
			outcome := survived
			if i < noticed {
				outcome = failed
			}
			mutants = append(mutants, mutant{id: fmt.Sprint(i)})
			fmt.Fprintln(&lines, i, outcome, "witness")
		}
		c := campaign{results: filepath.Join(t.TempDir(), "results.txt"), rate: 0.76}
		if err := os.WriteFile(c.results, []byte(lines.String()), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := c.judge(mutants); (err != nil) != wantError {
			t.Errorf("%d of 100 noticed: error %v, want an error: %v", noticed, err, wantError)
		}
	}
}
