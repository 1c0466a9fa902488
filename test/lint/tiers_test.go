package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// stepOfTarget names the step of .ci/run that has the checks of a target.
var stepOfTarget = map[string]string{
	"test": "tests", "test-long": "tests", "rotation": "tests", "secrets": "tests", "rights": "tests", "lint": "staticcheck",
	"sdk": "sdk", "openapi": "compat", "upgrade": "upgrade", "chaos-short": "chaos", "telemetry": "alerts", "packages": "packages",
}

// partOfTarget names the target that runs the same checks.
var partOfTarget = map[string]string{
	"compat-prod": "compat-etcdctl", "sim-long": "sim", "search-repeat": "search", "search-coverage": "search",
}

var targetsWithoutChecks = []string{"help", "help-all", "build", "generate", "proto", "ci", "nightly"}

// readFiles returns the content of all files that match the patterns.
func readFiles(t *testing.T, patterns ...string) string {
	t.Helper()
	var all strings.Builder
	for _, pattern := range patterns {
		names, _ := filepath.Glob(filepath.Join(root, pattern))
		if len(names) == 0 {
			t.Fatalf("no file matches %s", pattern)
		}
		for _, name := range names {
			data, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			all.Write(data)
		}
	}
	return all.String()
}

// findWords returns the words in the first group of each match.
func findWords(pattern, text string) (words []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		words = append(words, strings.Fields(match[1])...)
	}
	return words
}

func stepsOfCI(t *testing.T) []string { return findWords(`local all="(.*)"`, readFiles(t, ".ci/run")) }

func TestEveryTargetHasTier(t *testing.T) {
	makefile, steps := readFiles(t, "Makefile", "tools/make/*.mk"), stepsOfCI(t)
	targets := findWords(`(?m)^([a-z0-9-]+):`, makefile)
	nightly := findWords(`(?m)^\t\t[a-z]+ ([a-z0-9 -]+)$`, readFiles(t, ".ci/nightly"))
	for i := 0; i < len(nightly); i++ { // the list grows by the prerequisites
		if !slices.Contains(targets, nightly[i]) {
			t.Errorf(".ci/nightly names the unknown target %s", nightly[i])
		}
		nightly = append(nightly, findWords(`(?m)^`+nightly[i]+`:([a-z0-9 -]*)(?:##.*)?$`, makefile)...)
	}
	for _, target := range targets {
		isExempt := strings.HasPrefix(target, "bench") || slices.Contains(targetsWithoutChecks, target)
		isNightly := slices.Contains(nightly, target) || slices.Contains(nightly, partOfTarget[target])
		if !isExempt && !isNightly && !slices.Contains(steps, stepOfTarget[target]) {
			t.Errorf("neither .ci/run nor .ci/nightly runs 'make %s'", target)
		}
	}
}

// The command 'go test ./...' does not reach these directories.
func TestEveryTestProgramRuns(t *testing.T) {
	callers := readFiles(t, "tools/make/*.mk", ".ci/*", "test/compat/foreign/*.go")
	for _, pattern := range []string{"test/compat/*/*_test.go", "test/programs/*/main.go", "test/*/run"} {
		files, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, file := range files {
			name := filepath.Base(filepath.Dir(file))
			isCalled := regexp.MustCompile(`(\./|"|test/|compat/|programs/)` + name + `\b`).MatchString(callers)
			if !isCalled && name != "surface" { // its test runs it
				t.Errorf("no target of the Makefile and no script in .ci runs %s", file)
			}
		}
	}
}

func TestWorkflowsRunBothTiers(t *testing.T) {
	for name, c := range map[string]struct {
		pattern string
		want    []string
	}{
		"test.yml":    {`(?m)^ {10}- ([a-z ]+)$`, stepsOfCI(t)},
		"nightly.yml": {`(?m)^ {10}- ([a-z]+)$`, findWords(`(?m)^\t\t([a-z]+) [a-z0-9 -]+$`, readFiles(t, ".ci/nightly"))},
	} {
		got := findWords(c.pattern, readFiles(t, ".github/workflows/"+name))
		slices.Sort(got)
		slices.Sort(c.want)
		if len(got) == 0 || !slices.Equal(got, c.want) {
			t.Errorf("%s runs %v, want %v", name, got, c.want)
		}
	}
}
