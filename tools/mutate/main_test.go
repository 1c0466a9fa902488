package main

import (
	"os"
	"slices"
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
